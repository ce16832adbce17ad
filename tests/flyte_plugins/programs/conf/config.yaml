defaults:
  - schedule: daily
  - _self_

nests: 1
