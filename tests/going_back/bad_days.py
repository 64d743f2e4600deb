"""The judge's second part: several faults at once, and an operator who only reads the last line.

Its rule: after a deploy or a rollback, either the tree serves, or the last line names one command,
and following such lines leads to a tree that serves.
"""

from __future__ import annotations

import random
import shlex
from collections import Counter
from collections.abc import Callable

from otp.spec.groups import GROUP_STRATEGIES
from tests.going_back.draws import LIFETIMES, MIGRATION, Release, Tree, draw_tree, use_production
from tests.going_back.judge import COMMANDS_MAX, WayBackLost, Words, commands_in
from tests.going_back.simulated import LOAD_SECONDS, SimulatedSite, in_new_project

TROUBLES = ("bad release", "bad release", "outage", "reboot", "reboot", "stopped migration")
MIGRATION_SECONDS = (0.0, 0.7, 3.0, 12.0)
TIMEOUTS = ("100", "900")
"""One ends before the node's limit for a migration's run, and one after it."""
COMMAND_SECONDS_MAX = 95.0
"""A command may only take longer if a migration hangs, or a child waits for its group."""
IN_NOTES = {"--migrate", "restart"}
"""Notes advise these while the tree is up, so they do not count as a way out."""
STABLE_SECONDS = 2 * max(LIFETIMES)


class Operator:
    """Raises WayBackLost. `tell` gets the story, and `seen` counts what has been tried."""

    def __init__(
        self, site: SimulatedSite, tree: Tree, choices: random.Random, tell: Callable[[str], None]
    ) -> None:
        self.site = site
        self.tree = tree
        self.choices = choices
        self.tell = tell
        self.seen: Counter[str] = Counter()
        self._left_out: set[str] = set()  # the ids of the children that were stopped on advice
        self._were_broken: set[Words] = set()  # deploys whose release has crashed after its trial
        self._is_mixed = False  # an undo has said that some children keep the other release

    def play(self) -> None:
        """Gets into trouble, and then tries one of the ways out."""
        site, choices = self.site, self.choices
        self.tell(f"tree: {self.tree.fields}; strict migration: {self.tree.is_strict}")
        (site.folder / "current").symlink_to(self._write())
        self._otp("run", "-d")
        self._otp("deploy", self._write())

        for trouble in choices.choices(TROUBLES, k=choices.randint(1, 4)):
            self.tell(f"--- {trouble}")
            self._cause(trouble)
            site.wait(choices.choice((0, 1, 10, 40)) * choices.random())

        first = str(site.folder / "releases" / "1")
        self._follow(
            choices.choice(
                (
                    ("rollback",),
                    ("rollback",),
                    ("deploy", "--no-migrate"),
                    ("deploy", "--no-migrate", first),
                    ("deploy", self._write()),
                    ("deploy", self._write(self._draw_defect(), is_triggered=True)),
                )
            )
        )

    # ------------------------------------------------------------ into trouble

    def _cause(self, trouble: str) -> None:
        site, choices = self.site, self.choices
        if trouble == "bad release":
            self._otp("deploy", self._write(self._draw_defect()), "--timeout", TIMEOUTS[-1])
            site.trigger(site.releases[max(site.releases)])
        elif trouble == "outage" and not site.outage and len(self.tree.addresses) > 1:
            site.outage = choices.choice(list(self.tree.addresses))
            self.tell(f"nothing can start {site.outage}")
            if choices.random() < 0.7:  # otherwise its process lives on with an old connection
                site.crash(lambda process: site.outage in process.address.split("/"))
        elif trouble == "reboot":
            site.kill()
            site.boot_seconds = choices.choice((0.1, 2, 20)) * choices.random()
            self._otp("run", "-d")
        elif trouble == "stopped migration" and self.tree.has_migration:
            first = self.tree.fields["children"][0]["id"]
            path = MIGRATION if first == MIGRATION else f"{first}/{MIGRATION}"
            self._otp("stop", path)

    def _draw_defect(self) -> str:
        of_migrations = ("migration", "hang") if self.tree.has_migration else ()
        return self.choices.choice(("start", "crash", *of_migrations))

    def _write(self, defect: str = "", *, is_triggered: bool = False) -> str:
        number = len(self.site.releases) + 1
        victim = self.choices.choice(list(self.tree.addresses))
        if defect in ("migration", "hang"):
            victim = MIGRATION
        lifetime = self.choices.choice(LIFETIMES)
        release = Release(number, number, defect, victim=victim, lifetime=lifetime)
        self.tell(str(release))
        self.site.write(release)
        if is_triggered:
            self.site.trigger(release)
        return f"releases/{number}"

    def _otp(self, *words: str) -> str:
        text = self.site.otp(*words)
        self.tell(f"$ otp {shlex.join(words)}\n{text}".rstrip())
        if "going back failed too" in text or "now runs" in text:
            self._is_mixed = "now runs" not in text
        return text

    # ------------------------------------------------------------ the way out

    def _follow(self, words: Words) -> None:
        try:
            self._follow_lines(words)
        except WayBackLost:
            self._otp("ps")
            raise

    def _follow_lines(self, words: Words) -> None:
        update = words
        for _ in range(COMMANDS_MAX):
            text = self._type(words)
            has_served = self._serves()
            last_line = text.rstrip().rpartition("\n")[2]
            advised = [one for one in commands_in(last_line) if not {*one} & IN_NOTES]
            if words[0] == "start" or advised == [("stop",)]:  # such errors only say what happened
                advised = []
            if words[0] in ("deploy", "rollback"):
                update = words
            if len(advised) > 1:
                raise WayBackLost("the last line names more than one command")
            # A careful operator gives the tree a moment, and a nervous one does not.
            is_patient = has_served or not advised or self.choices.random() < 0.5
            if is_patient and self._comes_up(briefly=True):
                return

            if not advised and "see `otp wait`" in last_line:
                words = ("wait",)
                continue
            if not advised:
                if self._comes_up(briefly=False):
                    return
                # The tree has crashed only after a failed rollback, whose note names the way on.
                if has_served and words == ("rollback",) and (further := self._further_back(text)):
                    words = further
                    continue
                is_open = has_served or "still starting" in last_line
                words = self._without_advice(words, update, is_open=is_open)
                continue
            words = advised[0]
            if words in self._were_broken:  # the line above the last one names the other folders
                words = next(
                    (one for one in commands_in(text) if one not in self._were_broken), words
                )
            if words[0] == "stop" and not words[1].endswith(MIGRATION):
                self._left_out.add(words[1].rpartition("/")[2])
            if "and repeat" in last_line:
                self._type(words)
                words = update
        raise WayBackLost(f"the tree does not serve after {COMMANDS_MAX} commands")

    def _type(self, words: Words) -> str:
        self.seen[f"bad days: {' '.join(word for word in words if '/' not in word)}"] += 1
        begun = self.site.now()
        text = self._otp(*words, "--timeout", self.choices.choice(TIMEOUTS))
        if "now runs" in text and words[0] == "deploy" and self._linked().defect == "crash":
            self._were_broken.add(words)
        may_hang = any(strategy in str(self.tree.fields) for strategy in GROUP_STRATEGIES)
        may_hang |= any(release.defect == "hang" for release in self.site.releases.values())
        if (seconds := self.site.now() - begun) > COMMAND_SECONDS_MAX and not may_hang:
            raise WayBackLost(f"the command has taken {seconds:.0f} s")
        return text

    def _further_back(self, text: str) -> Words:
        notes = (line for line in text.splitlines() if "previous release is broken too" in line)
        commands = commands_in("".join(notes))
        return next((one for one in commands if one not in self._were_broken), ())

    def _without_advice(self, last: Words, update: Words, *, is_open: bool) -> Words:
        """An update must name a command, unless its outcome `is_open`, or a crash comes later."""
        crashes_later = self._linked().defect == "crash"
        if last[0] in ("deploy", "rollback") and not (is_open or crashes_later):
            raise WayBackLost(f"the last line names no command; running: {self.site.running()}")
        if last[0] == "stop":  # it may have cancelled an update
            return ("wait",)
        return ("rollback",) if crashes_later else self.choices.choice((update, ("rollback",)))

    def _linked(self) -> Release:
        return self.site.releases[int((self.site.folder / "current").resolve().name)]

    def _serves(self) -> bool:
        running = self.site.running()
        return all(
            running.get(address) == [self._linked().number]
            or (self._is_mixed and address in running)
            for id, addresses in self.tree.addresses.items()
            for address in addresses
            if id != self.site.outage and self._left_out.isdisjoint(address.split("/"))
        )

    def _comes_up(self, *, briefly: bool) -> bool:
        if not self.site.reaches(self._serves, briefly=briefly):
            return False
        end = self.site.now() + STABLE_SECONDS
        self.site.reaches(lambda: not self._serves() or self.site.now() > end, briefly=True)
        return self._serves()


def play(
    seed: int, tell: Callable[[str], None] = print, *, production: bool = False
) -> Counter[str]:
    """Returns what the seed has tried. Raises AssertionError."""
    choices = random.Random(seed)
    tree = draw_tree(choices, slowness=1.0)
    # As the guides advise. No command can skip a migration whose supervisor has exited.
    tree.fields["give_up"] = "wait 1m"
    first = tree.fields["children"][0]
    if "children" in first and first["children"][0]["id"] == MIGRATION:
        first["give_up"] = "wait 1m"

    if production:
        use_production(tree)
    with in_new_project(seed) as folder:
        site = SimulatedSite(folder, tree, load_seconds=choices.choice(LOAD_SECONDS))
        site.migration_seconds = choices.choice(MIGRATION_SECONDS)
        operator = Operator(site, tree, choices, tell)
        operator.play()
    return operator.seen
