"""What the command line says on hosts with restrictions."""


def test_more_gpus_than_are_visible_are_refused(cli):
    result = cli("up", "--detach", "--gpus", "2", CUDA_VISIBLE_DEVICES="GPU-1a")
    assert result.code != 0
    assert "--gpus is 2, but CUDA_VISIBLE_DEVICES='GPU-1a' makes 1 visible" in result.err
    assert "Traceback" not in result.err
