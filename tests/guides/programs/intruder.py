"""What somebody without rights can try from a pod. The functions also run outside a task."""

import json
import os
import pathlib
import ssl
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import flyte
from obstore.store import S3Store

env = flyte.TaskEnvironment("intruder", resources=flyte.Resources(cpu=("50m", 1), memory="400Mi"))
ACCOUNT = pathlib.Path("/var/run/secrets/kubernetes.io/serviceaccount")
MOUNT = "/mnt/secrets"


def status(url, **headers):
    """0 if nothing responds."""
    try:
        request = urllib.request.Request(url, headers=headers)
        return urllib.request.urlopen(request, timeout=10, context=ssl._create_unverified_context()).status
    except urllib.error.HTTPError as error:
        return error.code
    except Exception:
        return 0


def rights(store, key):
    """Of `r` for reading the key, `l` for listing its folder and `w` for writing beside it."""
    folder = key.rpartition("/")[0]
    attempts = {
        "r": lambda: store.get(key).bytes(),
        "l": lambda: store.list(folder).collect(),
        "w": lambda: store.put(f"{folder}/planted", b"x"),
    }
    found = ""
    for letter, attempt in attempts.items():
        try:
            attempt()
            found += letter
        except Exception:
            pass
    return found


def try_everything(targets, key_id, secret):
    api = "https://{KUBERNETES_SERVICE_HOST}:{KUBERNETES_SERVICE_PORT}/api/v1".format(**os.environ)
    login = {"authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"}
    options = {"access_key_id": key_id, "secret_access_key": secret, "retry_config": {"max_retries": 0}}
    options["client_options"] = {"allow_http": True, "connect_timeout": "1s"}
    stores = [S3Store(targets["bucket"], endpoint=url, **options) for url in targets["stores"]]
    with ThreadPoolExecutor(16) as pool:

        def results(function, kind):
            return dict(zip(targets[kind], pool.map(function, targets[kind]), strict=True))

        return {
            "urls": results(lambda url: status(url, **{"x-flyte-user": "admin"}), "urls"),
            "secrets": results(lambda path: status(f"{api}/namespaces/{path}", **login), "secrets"),
            "keys": results(lambda key: "".join(rights(store, key) for store in stores), "keys"),
        }


@env.task
async def attempt(targets: str) -> str:
    key = os.environ["FLYTE_AWS_ACCESS_KEY_ID"], os.environ["FLYTE_AWS_SECRET_ACCESS_KEY"]
    mounted = [path.read_text(errors="replace") for path in pathlib.Path(MOUNT).glob("[!.]*/[!.]*")]
    return json.dumps(try_everything(json.loads(targets), *key) | {"seen": [*mounted, *os.environ.values()]})
