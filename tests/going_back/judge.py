"""Leads a site into trouble, and back by the commands that the product's messages advise.

The judge knows which release is good, as an operator would. It uses `otp rollback`, `otp run` and
`otp status` unasked, and any other command only if a message has advised it. It never reads an exit
code: what counts is the link, the processes, and the next boot.
"""

from __future__ import annotations

import random
import re
import shlex
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from tests.going_back.draws import Release, Tree, draw_release

REMEMBERED = 5
"""The manual promises so many earlier releases."""
COMMANDS_MAX = 20
"""An operator gives up after so many commands."""
STEPS = {
    "deploy": 2,
    "broken deploy": 7,
    "rollback": 1,
    "interrupted deploy": 2,
    "interrupted rollback": 1,
    "reboot": 2,
    "power cut": 1,
    "go back": 3,
    "repair": 1,
}
"""The weight of each step."""
ONLY_READ = ("logs", "events", "ps", "status", "diff", "check", "wait")
SKIPPED = "skipped until you deploy another release"
TOO_LATE = "otp deploy: not running: "
"""A crash loop has ended the node while the command was starting. Once a node has accepted a
deploy, its exit gives another message."""
Words = tuple[str, ...]


class WayBackLost(AssertionError):
    pass


class Site(Protocol):
    """A project in `folder`, with its node and its database."""

    folder: Path
    revision: int
    """The revision of the database."""

    def write(self, release: Release) -> None: ...

    def trigger(self, release: Release) -> None:
        """Lets the defect show from now on, also in the processes that are running."""

    def otp(self, *words: str) -> str:
        """Runs a command in the project's folder, and returns all that it has printed."""

    def interrupt(self, folder: str, progress: float, accident: str) -> None:
        """Begins a deploy, or without a folder a rollback. A "cancel" or a "kill" follows."""

    def kill(self) -> None: ...

    def is_up(self) -> bool:
        """Whether a node runs, and is not about to exit."""

    def running(self) -> dict[str, list[int]]:
        """The release of each process that has started, by its address. Without the migration."""

    def wait(self, seconds: float) -> None: ...

    def reaches(self, condition: Callable[[], bool], *, briefly: bool = False) -> bool:
        """Waits for a condition. Unless `briefly`, that outlasts any pause of a supervisor."""


class Judge:
    """Raises WayBackLost. `tell` gets the story, and `seen` counts what has been tried."""

    def __init__(
        self, site: Site, tree: Tree, choices: random.Random, tell: Callable[[str], None]
    ) -> None:
        self.site = site
        self.tree = tree
        self.choices = choices
        self.tell = tell
        self.seen: Counter[str] = Counter()
        self.releases = {1: Release(1, revision=1)}
        self.chain = [1]  # what the link has led to, without what was rolled back; newest last
        self._dormant: list[Release] = []
        self._revision = 0  # the highest that the database has had

    def play(self, steps: int) -> None:
        """Takes random steps, and then goes back for the last time."""
        self.tell(f"tree: {self.tree.fields}; strict migration: {self.tree.is_strict}")
        self.site.write(self.releases[1])
        (self.site.folder / "current").symlink_to("releases/1")
        self._otp("run", "-d")
        self._require_serving(1, "the first release does not start")

        for step in self.choices.choices(list(STEPS), list(STEPS.values()), k=steps):
            self.tell(f"--- {step}")
            self.seen["steps"] += 1
            self._take(step)
            self._let_time_pass()

        self.tell("--- go back, and reboot")
        self.go_back()
        self._check_next_boot()

    # ------------------------------------------------------------ into trouble

    def _take(self, step: str) -> None:
        is_good = not self.releases[self.chain[-1]].defect
        if step in ("go back", "repair") and is_good and self.site.is_up():
            self._otp("deploy", self._new_release(is_broken=True))
            self._trigger("after its trial")
            self._let_time_pass()

        if step in ("reboot", "power cut"):
            self._restart(is_killed=step == "power cut")
        elif step == "rollback":
            self._otp("rollback")
        elif step == "go back" or not self.site.is_up():
            self.go_back()
            if self.choices.random() < 0.3:  # not always, since a boot clears the node's memory
                self._check_next_boot()
        elif step == "repair":
            self._repair()
        elif step == "interrupted rollback":
            self._interrupt("")
        elif step == "interrupted deploy":
            self._interrupt(self._new_release(is_broken=self.choices.random() < 0.7))
        else:
            self._otp("deploy", self._new_release(is_broken=step == "broken deploy"))
        self._trigger("after its trial")

    def _let_time_pass(self) -> None:
        self.site.wait(self.choices.choice((0, 0.2, 1, 3, 10)) * self.choices.random())

    def _new_release(self, *, is_broken: bool) -> str:
        last = self.releases[max(self.releases)]
        release = draw_release(self.choices, self.tree, last, is_broken=is_broken)
        self.tell(str(release))
        self.releases[release.number] = release
        self.site.write(release)
        if release.defect:
            self._dormant.append(release)
        self._trigger("at once")
        return f"releases/{release.number}"

    def _trigger(self, onset: str) -> None:
        for release in [one for one in self._dormant if one.onset == onset]:
            self._dormant.remove(release)
            self.site.trigger(release)

    def _interrupt(self, folder: str) -> None:
        accident = self.choices.choice(("cancel", "kill", "kill"))
        progress = self.choices.random()
        self.tell(f"{accident} at {progress:.0%}")
        self.site.interrupt(folder, progress, accident)
        self._follow_link(is_back=not folder)
        self._trigger("after its trial")
        if accident == "kill":
            self._otp("run", "-d")

    def _restart(self, *, is_killed: bool) -> None:
        if is_killed:
            self.site.kill()
        else:
            self._otp("stop")
        self._otp("run", "-d")

    def _otp(self, *words: str) -> str:
        if words[0] == "run":
            self._trigger("at the next boot")
        text = self.site.otp(*words)
        self.tell(f"$ otp {shlex.join(words)}\n{text}".rstrip())
        self._follow_link(is_back=words[0] == "rollback")
        self._require_whole_data()
        return text

    def _follow_link(self, *, is_back: bool) -> None:
        linked = int((self.site.folder / "current").resolve().name)
        if linked == self.chain[-1]:
            return
        self.tell(f"current -> {linked}")
        if not is_back:
            self.chain = [*self.chain[-REMEMBERED:], linked]
        elif self.chain[-2:-1] == [linked]:
            self.chain.pop()
        else:
            raise WayBackLost(f"a rollback has led to {linked}, after the releases {self.chain}")

    # ------------------------------------------------------------ the way back

    def go_back(self) -> None:
        """Returns to the last good release, or deploys a repair if none is remembered."""
        good = [number for number in self.chain if not self.releases[number].defect]
        if not good:
            self.seen["no good release"] += 1
            self._start_afresh()
            return
        self.seen["ways back"] += 1
        self._reach(good[-1], ("rollback",))

    def _repair(self) -> None:
        folder = self._new_release(is_broken=False)
        text = self._otp("deploy", folder)
        if TOO_LATE in text and self.releases[self.chain[-1]].defect:
            self.seen["repairs that came too late"] += 1
            self.go_back()
            return

        self.seen["repairs"] += 1
        if self.site.is_up() or self.chain[-1] == max(self.releases):
            if self.chain[-1] != max(self.releases):
                raise WayBackLost("the deploy of a repair has failed")
            self._reach(max(self.releases), ("deploy", folder))
        else:
            raise WayBackLost("the node has exited during the deploy of a repair")

    def _start_afresh(self) -> None:
        """No promise is left, so the operator moves the link by hand."""
        folder = self._new_release(is_broken=False)
        self.site.kill()
        link = self.site.folder / "current"
        link.unlink()
        link.symlink_to(folder)
        self.chain = [max(self.releases)]
        self._otp("run", "-d")
        self._require_serving(self.chain[-1], "a good release does not start")

    def _reach(self, goal: int, usual: Words) -> None:
        """Repeats the `usual` command while it gets somewhere, and otherwise takes advice."""
        site = self.site
        advice: Words = ()
        tried: set[Words] = set()  # since the last progress
        for _ in range(COMMANDS_MAX):
            was_up = site.is_up()
            linked = self.chain[-1]
            if advice:
                words = advice
            elif linked != goal:
                words = usual
            elif not was_up:
                words = ("run", "-d")
            elif not site.reaches(lambda: self._is_decided(goal)):
                words = ("status",)
            elif site.is_up():
                self._check_note(goal)
                return
            else:
                raise WayBackLost(f"the node has exited with the good release {goal}")

            text = self._otp(*words)
            self.seen[" ".join(word for word in words if "/" not in word)] += 1
            tried.add(words)
            if self.chain[-1] != linked or site.is_up() != was_up:
                advice = ()
                tried.clear()
            else:
                advice = self._advice(text, goal, tried)
        raise WayBackLost(f"release {goal} does not run after {COMMANDS_MAX} commands")

    def _advice(self, text: str, goal: int, tried: set[Words]) -> Words:
        """Returns the first new command in a message that may lead to the goal."""
        folder = str(self.site.folder / "releases" / str(goal))
        for words in commands_in(text):
            if words in tried:
                continue
            if words[0] == "rollback" and self.chain[-1] != goal:
                return words
            if words[0] == "deploy" and folder in words:
                return words
        raise WayBackLost(f"no advice leads to release {goal}; running: {self.site.running()}")

    # ------------------------------------------------------------ the effects

    def _serves(self, number: int) -> bool:
        addresses = (address for own in self.tree.addresses.values() for address in own)
        return self.site.running() == {address: [number] for address in addresses}

    def _is_decided(self, goal: int) -> bool:
        return not self.site.is_up() or self._serves(goal)

    def _require_serving(self, number: int, problem: str) -> None:
        if not (self.site.reaches(lambda: self._is_decided(number)) and self._serves(number)):
            self._otp("status")
            raise WayBackLost(f"{problem}; running: {self.site.running()}")

    def _require_whole_data(self) -> None:
        if self.site.revision < self._revision:
            raise WayBackLost(f"an old migration has dropped revision {self._revision}")
        self._revision = self.site.revision

    def _check_note(self, goal: int) -> None:
        if self.tree.has_migration and self.site.revision > self.releases[goal].revision:
            self.seen["releases behind the data"] += 1
            if SKIPPED not in self._otp("status"):
                raise WayBackLost("the data is newer than the release, but the status is silent")

    def _check_next_boot(self) -> None:
        """Reboots. Without any help, the release must come back."""
        goal = self.chain[-1]
        self.seen["boots"] += 1
        self._restart(is_killed=self.choices.random() < 0.5)
        self._require_serving(goal, f"release {goal} does not survive a reboot")
        if self.chain[-1] != goal:
            raise WayBackLost("a boot has moved the link")


def commands_in(text: str) -> list[Words]:
    """Returns the commands that a message advises, except those that only show something."""
    found = (tuple(shlex.split(command)) for command in re.findall(r"`otp ([^`]+)`", text))
    return [words for words in found if words[0] not in ONLY_READ]
