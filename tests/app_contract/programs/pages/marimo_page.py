import marimo

app = marimo.App()


@app.cell
def _():
    import os
    import time

    import marimo as mo

    name, file, button = mo.ui.text(label="Name"), mo.ui.file(), mo.ui.run_button(label="Stream")
    mo.output.replace(mo.vstack([mo.md(f"Version {os.environ['VERSION']}"), name, file, button]))
    return button, file, mo, name, time


@app.cell
def _(mo, name):
    mo.output.replace(mo.md(f"Hello, {name.value or 'nobody'}!"))


@app.cell
def _(file, mo):
    mo.output.replace(mo.md(f"{len(file.contents() or b'')} bytes"))


@app.cell
def _(button, mo, time):
    for part in range(1, 5) if button.value else ():
        mo.output.replace(mo.md(f"Part {part}"))
        time.sleep(1)
