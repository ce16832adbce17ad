name: Prepare the host
description: Python, micromamba, and user namespaces, which Ubuntu restricts.
inputs:
  python:
    description: The version of Python
    default: "3.11"
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: ${{ inputs.python }}
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      shell: bash
