"""One settings file on two hosts."""

from tests.support.waiting import until

from .conftest import serving


def on(server, host, command):
    variables = " ".join(f"{name}={value}" for name, value in server.variables.items())
    return server.cluster.shell(f"env {variables} wingbeat {command} || echo exit $?", host, check=False)


def test_another_host_names_the_login_node_and_starts_no_second_server(cluster):
    with serving(cluster) as server:
        owner = f"the data folder {server.data_dir} on host login"
        for command, code in (("status", 3), ("up --detach", 4), ("status", 3), ("prune --yes", 3), ("stop", 3)):
            said = on(server, "login2", command)
            assert owner in said and "ssh login" in said and f"exit {code}" in said, said
        server.stop()
        assert "the Slurm folder" in on(server, "login2", "up --detach")
        server.up()


def test_a_server_that_runs_as_a_job_is_found_and_moves_between_nodes(cluster):
    with serving(cluster, start=False) as server:
        with_shared_locks = server.project.replace("/srv/", "/run/cluster/shared/")
        server.configure(server.settings | {"data_dir": f"{with_shared_locks}/data"})
        for node in ("node1", "node2"):
            server.run("sbatch", f"--nodelist={node}", "--wrap", "exec wingbeat up")
            until(lambda node=node: "is ready" in on(server, node, "status"), 120, cluster.jobs, interval=1)
            for command, code in (("status", 3), ("stop", 3), ("up --detach", 4)):
                said = on(server, "login", command)
                assert f"runs on host {node}" in said and f"exit {code}" in said, said
            assert "Stopped" in on(server, node, "stop")
        assert "Start it" in on(server, "login", "status")
