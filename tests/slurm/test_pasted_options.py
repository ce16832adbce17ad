"""Options as users paste them from a site's manual: each is used, refused or reported."""

import json

import pytest
import yaml
from click.testing import CliRunner
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.cli.config import config
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.server.local.slurm import site_of
from wingbeat.settings.model import load_settings
from wingbeat.slurm.flyte_plugin import config_of, ignored_warning, refuse_unapplied
from wingbeat.slurm.site import Demand

BOTH = "--account=lab --time=4:00:00"
HEADER = """#!/bin/bash -l
# The lab's defaults. Add #SBATCH --qos=long if needed.
#SBATCH -A lab   # who's paying

##SBATCH --partition=old
# #SBATCH --qos=old
#SBATCH\t--time "4:00:00"
"""


def block(text, style="|"):
    return style + "".join(f"\n    {line}" for line in text.splitlines())


@pytest.fixture
def show(tmp_path):
    def run(text, *flags, encoding="utf-8", newline="\n", **env):
        (tmp_path / "wingbeat.yaml").write_text(f"{text}\nslurm_folder: {tmp_path}/shared\n", encoding, newline=newline)
        return CliRunner().invoke(config, [f"--data-dir={tmp_path}", "-o", "json", *flags], env=env)

    return run


def values(done, warning=""):
    assert done.exit_code == 0, done.exception
    assert warning in done.stderr if warning else "slurm" not in done.stderr and "SBATCH" not in done.stderr
    return {name.removeprefix("slurm_"): each["value"] for name, each in json.loads(done.stdout).items()}


@pytest.mark.parametrize(
    "value",
    [
        block(HEADER),
        json.dumps(HEADER),
        block("-A lab\n-t 4:00:00", ">"),
        block("-A lab# ours\n#SBATCH--time=4:00:00"),
        block("-A lab \\\n  --time\n  4:00:00"),
        block("-A lab\n-t 4:00:00", ""),
        block("- -A lab\n- '#SBATCH -t 4:00:00'", ""),
        block("-A lab ##SBATCH -A old\n-t 4:00:00"),
        "[-A, lab, -t, 4:00:00]",
        "--account=lab\u00a0--time=4:00:00",
        block("#SBATCH\u00a0-A\u202flab\n\u00a0#SBATCH -t 4:00:00\u00a0# long"),
    ],
)
def test_every_setting_takes_every_form(show, value):
    keys = ("slurm_options:", "slurm_interruptible:", "slurm_queues:\n  a:", "slurm_gpus:\n  a:")
    shown = values(show("\n".join(f"{key} {value}" for key in keys)))
    assert shown["options"] == shown["interruptible"] == BOTH
    assert shown["queues"] == shown["gpus"] == [f"a={BOTH}"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_job_gets_the_pasted_options(show, tmp_path, encoding):
    text = f"slurm_options: {block(HEADER)}\nslurm_queues:\n  gpu: |\n    #SBATCH --partition=gpu"
    assert BOTH in show(text, "-o", "text", encoding=encoding, newline="\r\n").stdout
    options, minutes = site_of(load_settings({"data_dir": tmp_path})).job_options(Demand(queue="gpu"), {})
    assert (options["account"], options["partition"], minutes) == ("lab", "gpu", 240)


@pytest.mark.parametrize(
    ("name", "advice"),
    [("SBATCH_ACCOUNT", "slurm_options"), ("SLURM_HINT", "slurm_options"), ("SLURM_CLUSTERS", "own cluster")],
)
def test_a_default_of_the_users_sbatch_is_named(show, name, advice):
    (warning,) = (line for line in show("", **{name: "other"}).stderr.splitlines() if f"ignoring {name}" in line)
    assert advice in warning


@pytest.mark.parametrize(
    ("line", "flags"),
    [("#!/bin/bash", ""), ("#! /bin/sh -eu", "eu"), ("#!/usr/bin/env -S bash --login -x", "lx"), ("# bash -e", "")],
)
def test_the_options_in_the_first_line_of_a_script_apply(line, flags):
    refuse_unapplied(template := script_task(f"{line}\r\ntrue"))
    assert config_of(template).shell_flags == flags


@pytest.mark.parametrize("line", ["#!/bin/tcsh -e", "#!/usr/bin/env python3"])
def test_a_script_for_another_interpreter_is_refused(line):
    with pytest.raises(PermanentPluginError, match=f"{line}.*runs in Bash"):
        refuse_unapplied(script_task(f"{line}\r\ntrue"))


def test_flags_and_environment_variables(show):
    header = HEADER.replace("\n", "\r\n")
    flags = ("--slurm-options=-A lab", "--slurm-options=#SBATCH -t 4:00:00", f"--slurm-gpus=a={header}")
    env = {"WINGBEAT_SLURM_QUEUES": f"a={header}b=-p b;c=", "WINGBEAT_SLURM_INTERRUPTIBLE": header}
    shown = values(show("", *flags, **env, SBATCH_QOS="long"), "ignoring SBATCH_QOS")
    assert shown["options"] == shown["interruptible"] == BOTH and shown["gpus"] == [f"a={BOTH}"]
    assert shown["queues"] == [f"a={BOTH}", "b=--partition=b", "c="]


@pytest.mark.parametrize(
    ("text", "parsed"),
    [
        ("--comment=issue#7 -t 5", "--comment='issue#7' --time=5"),
        ("#SBATCH --comment='a #7' --wckey=b\\#8", "--comment='a #7' --wckey='b#8'"),
        ("--comment='Ada\u2019s\u00a01\u20132'", "--comment='Ada\u2019s\u00a01\u20132'"),
        ("--mem= --exclusive --gres=gpu:{gpus} # --qos=old", "--mem= --exclusive --gres=gpu:{gpus}"),
    ],
)
def test_values_are_kept_whole_and_shown_as_they_can_be_written(show, text, parsed):
    for each in (text, parsed):
        assert values(show("", f"--slurm-options={each}"))["options"] == parsed


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("slurm_options:\n  #SBATCH -A lab", "line 2 for a comment"),
        ("slurm_options:\n#SBATCH -A lab", "line 2 for a comment"),
        ("slurm_options: |\n#SBATCH -A lab", "line 2 for a comment"),
        ("slurm_options: |\n  #SBATCH -A lab\n#SBATCH -t 30", "line 3 for a comment"),
        ("slurm_queues:\n  a: |\n    #!/bin/bash\n\n#SBATCH -t 30\n  b: -p b", "line 5 for a comment"),
        ("slurm_options: #SBATCH -A lab", "line 1 for a comment"),
        ("slurm_options: -t 5\n  #SBATCH -A lab", "line 2 for a comment"),
        ("slurm_options:\n  - #SBATCH -A lab", "line 2 for a comment"),
        ("slurm_queues:\n  a:\n    #SBATCH -p a\n  b: -p b", "`NAME: |`"),
        ("slurm_options: '-t 5 # short\n  -A lab'", "`slurm_options: |`"),
        ("slurm_options: '#SBATCH -t 5 #SBATCH -A lab'", "a line of its own"),
        ("slurm_options: '#!/bin/sh #SBATCH -A lab'", "a line of its own"),
        ("slurm_options: '#SBATCH --comment=a#7'", "quote the value"),
        ("slurm_options: '#SBATCH -J mine'", "--job-name cannot be set"),
        ("slurm_options: |\n  #SBATCH --exclusive\n  hostname", "commands in slurm_setup"),
        ("slurm_options: --comment -t 5", "--comment needs a value"),
        ("slurm_options: \u2014account=lab", "EM DASH"),
        ("slurm_options: --exclusive \u2013mem=4G", "EN DASH"),
        ("slurm_options: -A \u201clab\u201d", "QUOTATION MARK"),
        ("slurm_options: -A lab\u200b-N2", "ZERO WIDTH SPACE"),
        ("slurm_options: |\n  \u200b#SBATCH -A lab", "ZERO WIDTH SPACE"),
        ("slurm_options: |\n  #\u200bSBATCH -A lab", "ZERO WIDTH SPACE"),
        ("slurm_options: >\n  -A lab  # ours\n  -t 5", "`slurm_options: |`"),
        ("#SBATCH -A lab\nslurm_options: -t 5", "line 1 for a comment"),
        ("slurm_options: -t 5\n#SBATCH -A lab", "line 2 for a comment"),
        ("slurm_setup: module load gcc\n  cuda", "`slurm_setup: |`"),
        ("slurm_options: [{account: lab}]", "must be text"),
        ("slurm_queues:\n  a:\u00a0--partition=a", "is not NAME=OPTIONS"),
        ("slurm_queues: |\n  #SBATCH --partition=a", "is not NAME=OPTIONS"),
        ("slurm_setup: |\n  #SBATCH -A lab\n  module load cuda", "move it to slurm_options"),
        ("slurm_setup:\n  export A=1\n  module load cuda", "`slurm_setup: |`"),
        ("slurm_setup: >\n  # GPUs\n  setup-cuda", "`slurm_setup: |`"),
        ('slurm_setup: "export A=1\n  source env.sh"', "`slurm_setup: |`"),
        ("slurm_setup: export A=1\u00a0B=2", "NO-BREAK SPACE"),
        ("slurm_setup: export A=\u201c1\u201d", "QUOTATION MARK"),
    ],
)
def test_what_would_be_misread_is_refused(show, text, message):
    assert message in str(show(text).exception)


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("slurm_options: |\n  -t 5\n  # SBATCH -A lab", "'# SBATCH -A lab'"),
        ("slurm_options: |\n  -t 5\n  #sbatch -A lab", "'#sbatch -A lab'"),
        ("slurm_options: |\n  -t 5\n  #PBS -A lab", "'#PBS -A lab'"),
        ("slurm_options: -t 9 -t 5", "--time=9"),
    ],
)
def test_what_may_be_intended_is_reported(show, text, warning):
    assert values(show(text), warning)["options"] == "--time=5"


@pytest.mark.parametrize(
    ("value", "setup"),
    [
        ("[export A=1, module load cuda]", "export A=1\nmodule load cuda"),
        (yaml.safe_dump("export A=1\nmodule list"), "export A=1\nmodule list"),
        (block("A='\u2013'  # Ada\u2019s", "|-"), "A='\u2013'  # Ada\u2019s"),
        (block("cat >job <<END\n#SBATCH -t 5\nEND", "|-"), "cat >job <<END\n#SBATCH -t 5\nEND"),
    ],
)
def test_the_forms_of_the_setup(show, value, setup):
    assert values(show(f"slurm_setup: {value}"))["setup"] == setup


def script_task(script, **more):
    template = TaskTemplate(type="slurm_script")
    template.custom.update({"script": script, **more})
    return template


@pytest.mark.parametrize(
    ("script", "ignored"),
    [
        (f"{HEADER}#SBATCH -J Ada\u2019s\ntrue", ""),
        ("#SBATCH -A lab\u00a0-t 4:00:00\ntrue", ""),
        (f"{HEADER}cat <<END\n#SBATCH -p inner\nEND", ""),
        (f"{HEADER}set -e\n#SBATCH -p late", "#SBATCH -p late"),
        (f"{HEADER}# SBATCH -p spaced\ntrue", "# SBATCH -p spaced"),
        ("#SBATCH -A lab#7\n#SBATCH -t 4:00:00\ntrue", "#7"),
    ],
)
def test_a_script_is_read_as_by_sbatch_with_a_warning_for_what_that_ignores(script, ignored):
    task = script_task(script)
    assert config_of(task).options() == {"account": "lab", "time": "4:00:00"}
    assert repr(ignored) in ignored_warning(task) if ignored else not ignored_warning(task)


def test_a_task_with_a_pasted_value_is_refused():
    with pytest.raises(PermanentPluginError, match=r"--partition.*NON-BREAKING HYPHEN"):
        config_of(script_task("true", sbatch={"partition": "gpu\u2011long"}))


def test_a_script_whose_directive_hides_behind_a_zero_width_space_is_refused():
    with pytest.raises(PermanentPluginError, match="ZERO WIDTH SPACE"):
        config_of(script_task("\u200b#SBATCH -A lab\ntrue")).options()
