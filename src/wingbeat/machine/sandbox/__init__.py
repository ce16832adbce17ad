"""The processes of `--isolation sandbox`. See docs/decisions/0027-sandbox.md.

    supervisor   on the host, in the server's Python: logs, exit statuses, and the router with slirp4netns
    |- shim      on the host, one per launch: the process that the server tracks; it forwards ports and SIGTERM
    `- template  in the project's sandbox, in the environment's Python: imports the SDK and forks
       `- init   process 1 of a launch, in namespaces of its own
          `- the task or app

The template runs code from images and task variables, so the supervisor and the shims do not trust it.
Like `forkserver`, this package uses only the standard library, relative imports and Python 3.10 syntax.
"""
