"""The environment variables of `otp` and `ballot`.

tests/docs/test_references.py fails if the source uses a variable that is in none of these tables.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, TypeAlias

from ballot.cluster.dormant_elections import CHECK_SECONDS
from ballot.office.mail.smtp import MAILS_PER_HOUR, MAILS_PER_HOUR_MAX, MAILS_PER_HOUR_MIN
from docs.references import markdown as md
from otp.copies.directory import QUIET_SECONDS, REPLACE_SECONDS

Tables: TypeAlias = Mapping[str, Mapping[str, str]]
"""For each region of a page, the Markdown that describes each variable or group of variables."""

BALLOT: Final[Tables] = {
    "commands": {
        "BALLOT_CONFIG": "The default for `--config`: the path of a [node.yaml](node-yaml.md).",
        "BALLOT_BASE_PORT": "The default for `--base-port`. If it is set, no other free ports "
        "are tried.",
    },
    "email": {
        "SMTP_URL": "The mail server: `smtp://127.0.0.1:25` for one on this machine, "
        "`smtp://user:password@host:587` for STARTTLS, or "
        "`smtps://user:password@host` for TLS on port 465. Percent-encode special characters in "
        "the password, such as `%40` for `@`. Without this variable, emails wait in the outbox.",
        "MAIL_FROM": "The sender, such as `Lake Club <vote@lake.example>`. Required with "
        "`SMTP_URL`.",
        "MAILS_PER_HOUR": f"The site's hourly limit, from {MAILS_PER_HOUR_MIN} to "
        f"{MAILS_PER_HOUR_MAX:,}, by default {MAILS_PER_HOUR}. Keep it below your provider's.",
    },
    "nodes": {
        "BALLOT_QUIET_SECONDS": "How long after the last node has joined or left the elections "
        f"move. Default: {QUIET_SECONDS:g}.",
        "BALLOT_REPLACE_SECONDS": "How long a node may be unreachable before its copies are "
        f"replaced. Default: {REPLACE_SECONDS:g}.",
        "BALLOT_CHECK_SECONDS": "How often a node verifies one of its sleeping elections. "
        f"Default: {CHECK_SECONDS:g}.",
        "BALLOT_TIMEOUT_FACTOR": "Multiplies the [timeouts](limits.md#timeouts), for round trips "
        "above 300 ms. From 1 (the default) to 10.",
        "BALLOT_JOURNAL": "`off` disables the journal, without which an election is lost for "
        "good if all of its copies are lost.",
    },
    "standard": {
        "TZ": "The time zone for new votes, by default the machine's.",
        "XDG_STATE_HOME": "Its subfolder `ballot` holds the files of `ballot cluster` and "
        "`ballot demo`, and the working keys of `ballot serve`. Commands look there for a "
        "running cluster or server. Default: `~/.local/state`.",
        "USER": "The actor that commands record in the log.",
        "DISPLAY WAYLAND_DISPLAY BROWSER": "Commands open a browser only if one of these is set.",
        "SERVICE_RESULT": "Set by systemd. `ballot node --save` saves nothing unless this is "
        "`success` or unset, since the node is about to restart.",
    },
}

OTP: Final[Tables] = {
    "settings": {
        "OTP_NODE": "Says [which node](commands.md#which-node) a command acts on.",
        "OTP_RUNS_DIR": "One folder, on a disk, for the nodes' run directories (by default in "
        "`/tmp/otp-UID`), saved state and logs. Use the same value for the node and the "
        "commands.",
        "OTP_KUBERNETES_ACCOUNT": "With `cluster.kubernetes`: the folder with the files `token`, "
        "`namespace` and `ca.crt`. The default is `/var/run/secrets/kubernetes.io/serviceaccount`.",
        "OTP_SCRIPT_NOTICES": "`0` hides the [notices](executor-reference.md#notices) about "
        "a script's variables, and turns off the checks of shared objects and of variables that "
        "differ.",
    },
    "children": {
        "OTP_NODE": "For programs: the name of their node, so that their `otp` commands reach it.",
        "OTP_NODE_DIR": "The run directory, so that `otp.connect()` finds even an unnamed node.",
        "OTP_REPLICA": "With `replicas`: the number of this process, starting at 0.",
        "OTP_REPLICAS": "With `replicas`: the total number of processes. After scaling, "
        "running processes keep the old value.",
        "OTP_FENCE": "For [singletons](singletons.md#guarantees) and their keys: a number that is "
        "larger after every move, and 0 without `cluster`.",
        "OTP_PID": "For a [`stop_command`](fields.md#stop-a-program-with-a-command): the pid of "
        "the program to stop.",
        "NOTIFY_SOCKET": "For the probe `notify`: the socket for messages such as `READY=1`. It "
        "may be an abstract address, which begins with `@`.",
        "LISTEN_FDS LISTEN_PID": "For programs with a "
        "[`socket`](fields.md#a-socket-that-the-node-holds) and no `{socket}`: `1` and the "
        "program's pid, as under systemd.",
        "LISTEN_FDNAMES LISTEN_PIDFDID": "Never inherited by programs, because they describe the "
        "node's own sockets.",
        "HOME USER LOGNAME": "With `user`: the home folder and the name of that user.",
        "PYTHONUNBUFFERED": "For programs whose output the node captures: `1`, unless it is "
        "already set. Otherwise, Python's output would be logged late.",
    },
    "alerts": {
        "OTP_NODE": "The name of the node.",
        "OTP_ALERT": "`problem`, `recovery` or `test`.",
        "OTP_SUBJECT": "A headline with the tree, the machine and the node. It contains no text "
        "from a child.",
    },
    "on_give_up": {
        "OTP_NODE": "The name of the node.",
        "OTP_PATH": "The path of the supervisor that gave up, or of the child that has to wait.",
        "OTP_REASON": "A description of what went wrong.",
    },
    "standard": {
        "PATH": "Where the node looks for the program in a `command`. `otp install-service` adds "
        "the folders of these programs to the `PATH` of the unit.",
        "PYTHONBREAKPOINT": "If it is set, `breakpoint()` in a worker follows it, instead of "
        "[opening pdb on the node's terminal](debugging.md#stop-at-a-breakpoint).",
        "PYTHONPATH": "Additional folders for the modules of workers.",
        "OMP_NUM_THREADS OPENBLAS_NUM_THREADS": "In the `env` of a worker, these limit the threads "
        "of numerical libraries, even preloaded ones.",
        "TZ": "The time zone of a `schedule` that does not specify one.",
        "NO_COLOR": "Any non-empty value turns off coloured output.",
        "TERM": "`dumb` turns off coloured output and progress lines.",
        "COLORTERM TERMINFO COLUMNS LINES": "`otp exec` takes these and `TERM` from your terminal "
        "rather than from the child's environment.",
        "PWD": "Lets `otp` keep the path of a project as you typed it, with its symbolic links.",
        "NOTIFY_SOCKET": "Set by systemd. The node uses it to report that the tree is ready, and "
        "does not pass it on.",
        "STATE_DIRECTORY": "Set by systemd. The node keeps its saved state here, unless "
        "`OTP_RUNS_DIR` is set.",
        "XDG_STATE_HOME": "If neither of those is set, the saved state is in the folder `otp` "
        "below this one. The default is `~/.local/state`. A relative path starts at the node's "
        "folder, and gets a warning.",
        "XDG_RUNTIME_DIR": "A fallback for run directories, if `/tmp/otp-UID` cannot be used.",
        "XDG_CONFIG_HOME": "`otp install-service` writes user units to `systemd/user` below this "
        "folder. The default is `~/.config`.",
        "KUBERNETES_SERVICE_HOST KUBERNETES_SERVICE_PORT": "Set by Kubernetes. With "
        "`cluster.kubernetes`, the node finds the API server at this address.",
        "SUDO_USER": "Set by sudo. It is the default for `--run-as` of `otp install-service`.",
    },
}

INTERNAL: Final[Mapping[str, str]] = {
    "BALLOT_CERTIFICATE_EXPIRES_AT BALLOT_COPIES BALLOT_DATA BALLOT_ID BALLOT_RECORDS BALLOT_RUN "
    "BALLOT_SLEEP_AFTER BALLOT_SLEEP_IDLE BALLOT_TOKEN": "pass node.yaml on to supervisors.yaml",
    "BALLOT_PYTHON BALLOT_SOCKETS BALLOT_WEB BALLOT_WEB_CA BALLOT_WEB_MI BALLOT_WEB_NY "
    "BALLOT_WEB_TX": "pass the options of `ballot cluster` and `ballot serve` on to the same file",
    "BALLOT_SERVER_NODE": "tells the site of `ballot serve` where its node is",
    "LD_LIBRARY_PATH NODE_PATH VIRTUAL_ENV": "belong to programs; a rollback resolves their links",
    "BALLOT_ABSENT_SECONDS BALLOT_WRITER_SECONDS": "change timeouts in tests",
    "LANG LANGUAGE PYTHON_CPU_COUNT PYTHON_GIL PYTHON_JIT": "are only passed on to children",
    "PYTHONHASHSEED": "makes the two processes of `check_projection` differ",
    "OTP_FAULTS": "lets `otp.testing` inject faults",
    "OTP_MISTAKES_FILE": "lets a contained exception fail the tests",
    "OTP_TEST_LONG_PATH": "turns off the short path of calls, so that tests run both ways",
    "OTP_DJANGO_DATABASES": "gives workers the databases of a Django test",
    "OTP_ACCEPT_OVERLAY": "carries `protect: false`, or the consent of a fixture, to a child",
    "TMPDIR TEMP TMP": "name the temporary folder, where durable data may be on an overlay",
    "OTP_TEST_FOLDER": "lets the nodes of `otp_start` use a `tmp_path` in RAM",
    "OTP_TEST_STATE": "gives the nodes of `otp_start` a state folder for each test",
    "PYTEST_CURRENT_TEST": "makes the refusal of a folder in RAM name the fixture to use",
    "OTP_FORKED_PACKAGE OTP_USER_PYTHONPATH OTP_ZYGOTE_EXCLUDED OTP_ZYGOTE_PROC": "for the zygote",
    "JE_ARROW_MALLOC_CONF": "keeps pyarrow from starting a thread while the zygote imports it",
}
"""Variables that are deliberately undocumented and can change, with their purpose."""


def regions(tables: Tables) -> dict[str, str]:
    """Returns a table for each region."""
    return {
        region: md.table(
            ("variable", "meaning"),
            [(", ".join(f"`{n}`" for n in names.split()), text) for names, text in rows.items()],
        )
        for region, rows in tables.items()
    }
