"""The server's pool of zygotes: starting them, their connections, and the preloading policy."""
