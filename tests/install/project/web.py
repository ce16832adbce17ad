"""An app that needs no further packages. Binding `::` makes the port redirection inspect its socket."""

import flyte.app

env = flyte.app.AppEnvironment(name="web", command="python -m http.server --bind :: 8080", requires_auth=False)
