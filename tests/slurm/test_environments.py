"""What scripts and functions get from a site with Lmod, and other ways to install and to place Wingbeat."""

import json
import os
import re

import pytest
from tests.support.waiting import until

from .cluster import USER_ID, VENV
from .conftest import serving

SOFTWARE = "/srv/site/science"
MODULE = f"""
prepend_path("PATH", "{SOFTWARE}/bin")
prepend_path("LD_LIBRARY_PATH", "{SOFTWARE}/lib")
prepend_path("PYTHONPATH", "{SOFTWARE}/packages")
setenv("PYTHONHOME", "{SOFTWARE}")
setenv("OMP_NUM_THREADS", "7")
"""
INSTALL = f"""
mkdir -p {SOFTWARE}/{{bin,packages}} /srv/site/modules/science; cd {SOFTWARE}
echo '{MODULE}' > ../modules/science/1.0.lua
touch packages/{{click,of_module}}.py
for name in hostname python; do printf '#!/bin/sh\\necho %s of the module\\n' $name > bin/$name; done
chmod +x bin/*
"""
OF_ONE_JOB = r"SLURM_(JOB_?ID|JOB_NAME|TASK_PID|\w*NODELIST|TOPOLOGY_ADDR|JOB_\w+_TIME)|SLURMD_NODENAME|HOSTNAME|PWD|_"
LAB = 61100


@pytest.fixture(scope="module")
def server(cluster):
    cluster.shell(INSTALL, "root@login")
    with serving(cluster) as server:
        cluster.write(f"{server.project}/.bash_profile", "export OF_PROFILE=1; of_profile() { echo a function; }\n")
        yield server


def outputs(done):
    assert done["phase"] == "SUCCEEDED", done["root"]
    return done["outputs"][0]


def test_a_script_gets_what_sbatch_in_a_login_shell_gives_it(server, cluster):
    first, second, loads, stops = outputs(server.go("environments", "run_scripts"))
    assert loads == "hostname of the module\npython of the module\na function\n"
    assert stops == "ExitCode1"
    dump = "/usr/bin/python3 -I -c 'import json, os; print(json.dumps(dict(os.environ)))' > by_hand"
    cluster.write(f"{server.project}/by_hand.sh", f"#!/bin/bash\nmodule load science/1.0\n{dump}\n")
    submit = f"PATH={server.project}/bin:{VENV}/bin:$PATH; sbatch --propagate=NONE --export=ALL -p main by_hand.sh"
    cluster.shell(f"cd {server.project}; HOME=$PWD bash -lc '{submit}'")
    by_hand = json.loads(until(lambda: cluster.shell(f"cat {server.project}/by_hand 2>&- || true"), 60, cluster.jobs))
    for found in map(json.loads, (first, second)):
        assert found["PATH"].startswith(by_hand["PATH"])
        different = {name for name, value in by_hand.items() if found.get(name) != value}
        different -= {"PATH", "SHLVL", "OLDPWD"}
        assert [x for x in different if not re.fullmatch(rf"{OF_ONE_JOB}|_ModuleTable\w+|__LMOD_REF\w+", x)] == []
        assert [
            name for name in found.keys() - by_hand if re.match("SLURM|CUDA|OMP|_WINGBEAT_S(HELL|CRIPT)", name)
        ] == []


def test_a_function_gets_the_programs_of_its_modules_and_the_packages_of_its_image(server):
    done = server.go("environments", "run_functions")
    for seen in map(json.loads, outputs(done)):
        for click, of_module in (seen["imported"], seen["imported by a child"]):
            assert click.startswith(VENV) and of_module.startswith(SOFTWARE)
        assert seen["imported by another Python"] == [f"{SOFTWARE}/packages/{x}.py" for x in ("click", "of_module")]
        assert (seen["program"], seen["step"]) == ("hostname of the module", "0\n1")
        variables = seen["variables"]
        assert variables["LD_LIBRARY_PATH"] == f"{SOFTWARE}/lib" and variables["SLURM_JOB_ID"]
        assert [x for x in variables if re.match("SLURM_(NTASKS|NPROCS|PROCID|LOCALID|NODEID|STEP|ARRAY)", x)] == []
    log = server.logs(done["run"], next(name for name in done["actions"] if name != "a0"))
    assert "ignoring PYTHONHOME" in log and f"packages come before those in {SOFTWARE}/packages" in log
    assert re.search(r"OMP_NUM_THREADS is \d, not the 7 of the job's modules", log), log


def test_a_mistyped_module_is_named_in_the_first_line_of_the_error(cluster):
    with serving(cluster, slurm_setup="module load cudaa/12.4", max_system_failures=0) as server:
        done = server.go("jobs", "waits", "--gate", "/")
        headline = done["root"]["each"][0]["message"].splitlines()[0]
        assert re.search(r'unknown: "cudaa/12.4"$', headline), done


def test_wingbeat_may_be_installed_for_the_user_without_a_virtual_environment(cluster):
    with serving(cluster, start=False, slurm_gpus={}) as server:
        cluster.shell(f"ln -s {VENV} ~/.local")  # The layout that `pip install --user` makes.
        try:
            wingbeat = ("/usr/bin/python3", f"{VENV}/bin/wingbeat")
            server.run(*wingbeat, "up", "--detach", HOME="/srv/user1")
            assert re.search("OK +probe job", server.run(*wingbeat, "doctor", HOME="/srv/user1", check=False).out)
            assert outputs(server.go("jobs", "double", "--number", "4")) == 8
        finally:
            server.stop()
            cluster.shell("rm ~/.local")


def test_everything_in_a_groups_folder_belongs_to_that_group(cluster):
    with serving(cluster, start=False) as server:
        cluster.shell(f"install -d -m 2770 -o {USER_ID} -g {LAB} {server.project}/lab", "root@login")
        server.configure(server.settings | {"slurm_folder": f"{server.project}/lab/wingbeat"})
        server.run("bash", "-c", "umask 007; exec wingbeat up --detach")
        assert outputs(server.go("jobs", "data")) == ["rows"] * 3
        server.stop()
        found = [*(server.home / "lab/wingbeat").rglob("*")]
        assert {"server.json", "outputs.pb", "part"} <= {path.name for path in found}
        assert [path for path in found if os.lstat(path).st_gid != LAB] == []
        cluster.shell(f"chmod g+rx {server.project}/lab/wingbeat{{,/storage}}")
        read = f"setpriv --reuid user2 --regid user2 --groups {LAB} sh -c 'cat $(find raw -type f -name part)'"
        assert set(cluster.shell(f"cd {server.project}/lab/wingbeat/storage; {read}", "root@login2")) == set("rows")
