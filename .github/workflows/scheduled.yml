name: Scheduled stages

on:
  schedule:
    - cron: "17 2 * * 6"
  push:
    branches: [main]
    paths: [requirements.lock]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  stages:
    uses: ./.github/workflows/slow.yml
    with:
      group: scheduled
