"""Authentication and authorization of HTTP requests, for `--auth`.

1. `guard.py` redirects a browser without a session to the login page.
2. `login.py` checks the pasted key, or sends the browser to the identity provider and verifies its response.
3. `auth/sessions.py` stores a session in the database, so that any replica accepts it and it can be revoked. The
   browser gets it as a cookie, and returns to the page that it had opened.

`routes.py` has the routes of logins, OAuth 2.0 and users.
"""
