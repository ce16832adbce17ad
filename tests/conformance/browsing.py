"""HTTP requests that tests make themselves, with or without CONFORMANCE_AUTH."""

import ssl
import urllib.request


def opener(server, *, logged_in=True):
    trust = ssl.create_default_context(cafile=server.env.get("SSL_CERT_FILE"))
    result = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust))
    key = server.home / "runner" / "key"
    if logged_in and key.exists():
        result.addheaders.append(("Authorization", f"Bearer {key.read_text()}"))
    return result
