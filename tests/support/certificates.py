"""Loading the default certificate authorities takes an httpx client longer than its requests."""

import os

from httpx._transports import default as transport


def _bundle():
    return os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR")


def load_once():
    """Clients with the default options share one context, as long as the environment names the same authorities."""
    create, bundle = transport.create_ssl_context, _bundle()
    shared = {trust_env: create(trust_env=trust_env) for trust_env in (True, False)}

    def create_ssl_context(verify, cert, trust_env):
        usual = verify is True and not cert and _bundle() == bundle
        return shared[trust_env] if usual else create(verify=verify, cert=cert, trust_env=trust_env)

    transport.create_ssl_context = create_ssl_context
