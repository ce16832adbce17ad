"""A user at the test provider's pages. As a program, it is the browser that the SDK opens: user_agent.py NAME URL"""

import html
import re
import sys

import httpx


def log_in(http, url, name):
    """Follow redirects and submit the provider's forms. Returns the last response."""
    response = http.get(url, follow_redirects=True, headers={"accept": "text/html"})
    for _ in range(6):
        form = re.search(r'<form[^>]* action="(http://127[^"]+)".*?</form>', response.text, re.S)
        if form is None:
            break
        fields = dict(re.findall(r'name="(\w+)" value="([^"]*)"', form[0])) | {"login": name, "password": "any"}
        response = http.post(html.unescape(form[1]), data=fields, follow_redirects=True)
    return response


if __name__ == "__main__":
    log_in(httpx.Client(timeout=60), sys.argv[2], sys.argv[1])
