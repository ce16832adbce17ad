"""Passes secrets to a child that declares none, in every shape."""

import os
import tempfile
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

import flyte
from flyte.io import File

plain = flyte.TaskEnvironment("plain")
vault = flyte.TaskEnvironment("vault", secrets=[flyte.Secret("pin", as_env_var="PIN")], depends_on=[plain])
top = flyte.TaskEnvironment("top", secrets=[flyte.Secret("token", as_env_var="TOKEN")], depends_on=[vault])


@dataclass
class Login:
    user: str
    password: str


@plain.task(retries=1)
async def fetch(url: str, login: Login, headers: dict[str, list[str]], file: File, long: str, pin: int) -> None:
    print("fetching", url, repr(login.password), pin)
    for character in login.password:
        print(character, end="", flush=True)
    print(" was typed")
    print("the last line ends like the start of a secret: Zq", end="", flush=True)
    raise ConnectionError("x" * 230 + f"{login.password} cannot reach {url}")


@vault.task
async def middle(token: str) -> None:
    path = Path(tempfile.mkdtemp(), f"{os.environ['PIN']}.txt")
    path.write_text("text")
    url, file = f"https://example.test/?token={quote(token)}", await File.from_local(path)
    with flyte.group(f"for {token}"):
        await fetch(url, Login("ada", token), {token: [token]}, file, "x" * 3995 + token, int(os.environ["PIN"]))


@top.task
async def main(typed: str = "", city: str = "") -> None:
    await middle(os.environ["TOKEN"])


@vault.task
async def read_pin() -> str:
    return os.environ["PIN"]


@plain.task(cache="auto")
async def show(pins: dict[str, str]) -> str:
    print("got", pins)
    return f"pins {pins}"


@top.task
async def returns(key: str) -> str:
    pin = await read_pin()
    return await show({pin: key})
