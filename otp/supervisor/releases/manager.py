"""Saves releases, chooses one for each start, and removes those that nobody needs."""

from __future__ import annotations

import contextlib
import gc
import json
import os
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from otp.core import pickling
from otp.core.imports import import_limit, importer
from otp.core.loop.containment import Contained, contained
from otp.core.loop.reactor import Descriptor, Reactor
from otp.core.protocol.frames import ImportFailed, NodeConfig
from otp.core.protocol.release import NOT_COMPARED, Code, CodeError, moved
from otp.core.system import forked_programs
from otp.core.system.folder_writes import patiently
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.releases import inputs, save, store
from otp.releases.comparison import Difference, Inputs, compare
from otp.releases.current_link import ReleaseLink
from otp.releases.folders import NodeFolder
from otp.releases.moved_links import forget_paths
from otp.releases.table import Release, ReleaseTable, Reuse, is_task
from otp.spec.replicas import COUNT, INDEX
from otp.supervisor.releases.file import ReleaseFile
from otp.supervisor.releases.fork_servers import ForkServer
from otp.supervisor.releases.memory import ReleaseMemory
from otp.supervisor.spawner import ChildProcess, Spawner

T = TypeVar("T")

_NOT_IN_RELEASES = (pickling.CLOUD, "otp.tasks.", "otp.durable.")
"""Prefixes of modules that no release has: for classes from a script, and for otp's own workers."""


def _leaves(tree: WireSupervisor) -> Iterator[WireChild]:
    return (spec for _, spec, _ in walk(tree) if isinstance(spec, WireChild))


class OnDisk(NamedTuple):
    """How the files compare with the releases in use. See `ReleaseInfo` for the fields."""

    name: str = ""
    not_compared: str = ""
    note: str = ""
    changed: tuple[str, ...] = ()


class _Saved(NamedTuple):
    """New code. `twin` is the release in use that has the same code, options and inputs."""

    code: Code
    inputs: Inputs
    exempt: frozenset[bytes]
    twin: Release | None


class ReleaseManager:
    """Manages the versions of the code that a node runs, and their fork servers.

    `is_declared` says whether a child with this address exists. A simulation passes the `file`
    of its release link.
    """

    def __init__(
        self,
        config: NodeConfig,
        code: Code,
        reactor: Reactor,
        spawner: Spawner,
        is_declared: Callable[[str], bool],
        file: ReleaseFile | None = None,
    ) -> None:
        self._config = config
        self._reactor = reactor
        self._spawner = spawner
        self._is_declared = is_declared
        self._cwd = ""
        with contextlib.suppress(FileNotFoundError):  # the folder was deleted
            self._cwd = NodeFolder.of(config).typed or os.getcwd()
        if file is None and os.path.islink(config.release):
            file = ReleaseFile(config.release)
            file.mark_in_use()
        self.link = "" if file is None else config.release
        """Empty if `release` is a plain folder, in which programs cannot be rolled back."""
        self._link = None
        if self.link:
            self._link = ReleaseLink(
                self.link, cwd=self._cwd, search_path=os.environ.get("PATH", "")
            )
        modules = self.modules_of(_leaves(config.root))
        self.table = ReleaseTable(
            Release(code.name, code, modules=modules, preload=config.preload, setup=config.setup)
        )
        self.table.first.unforked = _unforked(self.table.first, config.root)
        self.table.first.import_extension = import_limit.extension_for(config.root)
        self.table.first.inputs = inputs.read_first(code)
        self.table.first.exempt = self._exempt(code, config.root)
        self.memory = ReleaseMemory(self.table.first, file)
        self._in_zygote = None if code.python else self.table.first
        self._servers: dict[Release, ForkServer] = {}
        self._overrides: dict[int, Release] = {}  # by the identity of a spec
        self._holds = 0
        self._discarding = threading.Lock()
        self._rereads = code.rereads
        self.has_deployed = False
        """Whether an update has tried to load code."""

    # ------------------------------------------------------------ which child has which release

    def includes(self, spec: WireChild) -> bool:
        """Whether a child with this declared spec gets its code from a release."""
        if spec.kind == "program":
            return self._link is not None and self._link.is_used_by(spec)
        if is_task(spec):
            return True
        return bool(spec.modules) and not spec.modules[0].startswith(_NOT_IN_RELEASES)

    def modules_of(self, specs: Iterable[WireChild]) -> tuple[str, ...]:
        """Returns the modules that a release imports for these children."""
        own = (spec for spec in specs if spec.modules and self.includes(spec))
        return tuple(dict.fromkeys(name for spec in own for name in spec.modules))

    def release_for(self, spec: WireChild, address: str) -> Release | None:
        """Returns the release for the next start of a child."""
        if not self.includes(spec):
            return None
        return self._overrides.get(id(spec)) or self.table.at(address)

    def is_placed(self, spec: WireChild, address: str) -> bool:
        """Whether a program names the release's real folder, as after a failed restart."""
        if not self.link or spec.kind != "program":
            return False
        folder = self.table.at(address).code.folder
        return any(folder in text for text in (spec.cwd, *spec.command, *spec.env.values()))

    @contextlib.contextmanager
    def override_release(self, spec: WireChild, release: Release) -> Iterator[None]:
        """Within the block, starts of this spec object get `release`, regardless of the pins."""
        self._overrides[id(spec)] = release
        try:
            yield
        finally:
            del self._overrides[id(spec)]

    def zygote_modules(self, tree: WireSupervisor) -> tuple[str, ...]:
        """Returns the app's modules for a new zygote. Those of later releases are left out."""
        first = self._in_zygote
        names = []
        if first is not None:
            names = [*first.preload, first.setup.partition(":")[0]]
        for address, spec, _ in walk(tree):
            if isinstance(spec, WireChild) and self.release_for(spec, address) in (None, first):
                names += spec.shared_modules
        return tuple(names)

    # ------------------------------------------------------------ starts

    def with_env_files(self, spec: WireChild, release: Release) -> WireChild:
        """Returns a spec that reads the env files of this release."""
        return self._link.with_env_files(spec, release.code.folder) if self._link else spec

    def placed(self, spec: WireChild, release: Release) -> WireChild:
        """Returns the spec with the folder of this release in place of the link."""
        if self._link is not None:
            return self._link.placed(spec, release.code.folder)
        # Here a script moves the links, and may delete old folders while their code still runs.
        cwd = release.code.placed(spec.cwd)
        if cwd != spec.cwd and os.path.isdir(cwd):
            return replace(spec, cwd=cwd)
        return spec

    def fork_server(self, spec: WireChild, release: Release) -> str:
        """Returns the name of the fork server for a start, or nothing for the zygote."""
        if spec.kind == "program" or release is self._in_zygote:
            return ""
        if self._rereads and release is not self.table.first:
            self._store(store.pin, self._config.run_dir)
            self._rereads = False
        self._server(release).start()
        return release.name

    def inherited(self, spec: WireChild, release: Release) -> dict[bytes, bytes] | None:
        """Returns the variables that a program inherits, unless they are those of the zygote."""
        if spec.kind != "program" or release is self._in_zygote:
            return None
        return self._environ(release, finds_otp=False)

    def _environ(self, release: Release, *, finds_otp: bool) -> dict[bytes, bytes]:
        """The node's variables, without those that the first release has set at its import."""
        environ: dict[str, str | None] = {**os.environ, forked_programs.VARIABLE: None}
        if importer.USER_PYTHONPATH in environ:
            environ["PYTHONPATH"] = environ.pop(importer.USER_PYTHONPATH) or None
        environ |= self._config.set_by_imports
        clean = {name: value for name, value in environ.items() if value is not None}
        if self._link is not None:
            clean = self._link.in_environ(clean, release.code.folder)
        if finds_otp:
            clean = importer.with_python_path(clean)
        return {os.fsencode(name): os.fsencode(value) for name, value in clean.items()}

    def start_server_for(self, process: ChildProcess) -> None:
        self._server(self.table.known[process.fork_server]).start()

    def _server(self, release: Release) -> ForkServer:
        if release not in self._servers:
            code = release.code
            self._servers[release] = ForkServer(
                release,
                self._reactor,
                self._spawner,
                cwd=code.placed(moved(self._cwd, self.table.first.code.folder, code.folder)),
                environ=self._environ(release, finds_otp=not code.python),
            )
        return self._servers[release]

    def mark_deploy(self, new: Release) -> None:
        """Hides the plug-ins that `new` adds from the other releases in the same folders."""
        self.has_deployed = True
        if any(process.has_unsaved_code for process in self._spawner.processes.values()):
            # Their replacements must not read the disk again.
            self._store(store.pin, self._config.run_dir)
        for release in self.table.known.values():
            # New files in a release's own folder are its own: a migration may have written them.
            is_own_folder = bool(self.link) and release.code.hash == new.code.hash
            if release.code.path == new.code.path and not is_own_folder:
                self._store(store.mark_deploy, release.code)

    def prepare_return(self) -> None:
        """Lets a node start from the current release, as it does when an upgrade is undone."""

        def write(release: Release) -> None:
            if release.inputs is not None and inputs.read_first(release.code) is None:
                inputs.write_first(release.code, release.inputs)

        self._store(write, self.table.current)

    def _store(self, write: Callable[[T], None], argument: T) -> None:
        """Changes the saved sources. A bad disk draws a warning, but prevents no start."""
        with contextlib.suppress(OSError):
            patiently(self._config.run_dir, lambda: write(argument), insists=True)

    def zygote_exited(self) -> None:
        """The fork servers were killed with the zygote. The next starts bring them back."""
        for server in list(self._servers.values()):
            server.abandon("the zygote exited")

    # ------------------------------------------------------------ new releases

    def save(
        self,
        folder: str,
        modules: Iterable[str],
        then: Callable[[Release | str], None],
        *,
        preload: tuple[str, ...] | None = None,
        setup: str | None = None,
        tree: WireSupervisor | None = None,
        reuse: Reuse = "any",
    ) -> None:
        """Saves the code in a release folder, or without one the files that a reboot would start.

        `then` gets the release, or the problem. The options default to the current ones.
        """
        current = self.table.current
        new = replace(
            current,
            modules=tuple(dict.fromkeys(modules)),
            preload=current.preload if preload is None else preload,
            setup=current.setup if setup is None else setup,
        )
        project = replace(current.code.project, modules=new.imports)

        active = self.table.active
        reusable = {"none": [], "newest": active[:1], "any": active}[reuse]

        def work() -> _Saved:
            with self._discarding:  # on a slow disk, it could remove the same sources afterwards
                code = save.save(project, self._config.run_dir, folder)
            now = inputs.record(code)
            exempt = self._exempt(code, tree or self._config.root)
            for old in active:
                if (old.code.hash, old.preload, old.setup) != (code.hash, new.preload, new.setup):
                    continue
                if old.inputs is None or _difference(old, now, exempt).names:
                    continue
                if inputs.may_have_differed(old.inputs, now, old.exempt | exempt):
                    old.may_be_stale = True
                return _Saved(code, now, exempt, twin=old)
            return _Saved(code, now, exempt, twin=None)

        def saved(result: _Saved | str) -> None:
            if isinstance(result, str):
                then(result)
                return
            twin = result.twin
            is_stale = twin is not None and (
                twin.is_stale or (twin.may_be_stale and reuse != "any")
            )
            if twin is not None and twin in reusable and not is_stale:
                release = twin
                release.modules = new.modules
            else:
                release = self.table.add(result.code, new.modules, new.preload, new.setup)
                release.inputs = result.inputs
                release.repeats = twin.name if twin else ""
            release.exempt |= result.exempt
            release.comparison = _difference(release, result.inputs, result.exempt)
            then(release)

        forget_paths()
        self.in_thread(work, saved)

    def compare(
        self, release: Release, tree: WireSupervisor, then: Callable[[Difference], None]
    ) -> None:
        """Compares the inputs of a release with those that its processes would find now."""

        def compared(result: Difference | str) -> None:
            if isinstance(result, str):
                result = Difference(skipped=f"files were not compared: {result}")
            then(result)

        self.in_thread(lambda: self._compare(release, tree), compared)

    def accept_step_output(self, release: Release, then: Callable[[bool], None]) -> None:
        """Counts what a `ready: exit` step has written as part of its release, not as a change.

        `then` learns whether that includes `.env`, of which the imports have seen an older version.
        """
        old = release.inputs
        if old is None:
            then(False)
            return

        def accept(new: Inputs | str) -> None:
            if isinstance(new, str):
                then(False)  # the old record stays, so the status reports any difference
            elif release.inputs is not old:  # the result for a parallel step may be newer
                self.accept_step_output(release, then)
            else:
                release.inputs = new
                has_changed = new.dotenv != old.dotenv and bool(release.modules)
                # Only once, or a step that always writes a new token would cause endless deploys.
                if has_changed and not release.repeats:
                    release.may_be_stale = True
                then(has_changed)

        self.in_thread(lambda: inputs.after_step(release.code, old), accept)

    def find_on_disk(self, tree: WireSupervisor, then: Callable[[OnDisk], None]) -> None:
        """Finds the release that a reboot would start."""
        current = self.table.current
        active = self.table.active

        def work() -> OnDisk:
            name = save.name_on_disk(current.code)
            same = [release for release in active if release.code.name == name]
            changed: list[str] = []
            for release in same:
                if not release.modules:  # a plain restart gives programs their new files
                    return OnDisk(release.name)
                difference = self._compare(release, tree)
                if difference.names:
                    changed = changed or difference.names
                    continue
                if release.inputs is not None and release.inputs.git_problem:
                    # Some machines never have a usable git, which is no reason for an alert.
                    return OnDisk(release.name, note=difference.skipped)
                return OnDisk(release.name, not_compared=difference.skipped)
            if not same and current.inputs is not None:  # packages are part of the name
                changed = inputs.changed_packages(current.code, current.inputs)
            return OnDisk(f"{name}+" if same else name, changed=tuple(changed))

        def found(result: OnDisk | str) -> None:
            if isinstance(result, str):
                result = OnDisk(not_compared=f"{NOT_COMPARED}: {result}")
            then(result)

        self.in_thread(work, found)

    def _compare(self, release: Release, tree: WireSupervisor) -> Difference:
        return _difference(release, inputs.read(release.code), self._exempt(release.code, tree))

    def _exempt(self, code: Code, tree: WireSupervisor) -> frozenset[bytes]:
        """Returns the real paths that the tree's files and env files have in this release."""
        paths: set[str] = set()
        for spec in _leaves(tree):
            if spec.env_file is not None:
                paths.update(code.placed(file.path) for file in spec.env_file.files)
        # See `otp.client.projects.origin`.
        origin = json.loads(self._config.fixed.get("origin", "{}"))
        if origin.get("source") and not origin["is_python"]:
            file = os.path.normpath(os.path.join(origin["cwd"], origin["source"]))
            paths |= inputs.tree_files(code.placed(moved(file, origin["first"], code.folder)))
        return frozenset(os.fsencode(os.path.realpath(path)) for path in paths)

    def in_thread(self, work: Callable[[], T], then: Callable[[T | str], None]) -> None:
        """Works on files outside the event loop. Meanwhile, no saved sources are deleted."""
        result: T | str | Exception = "the node could not read the sources; see its output"

        def run() -> None:
            nonlocal result
            try:
                result = work()
            except CodeError as error:
                result = str(error)
            except OSError as error:
                result = f"cannot read {error.filename or 'the sources'}: {error.strerror}"
            except Exception as error:  # only the event loop may record it
                result = error
            finally:
                os.write(signal_fd, b".")

        def finish() -> None:
            self._reactor.forget(Descriptor(done))
            with cleanup, contained(then):
                if isinstance(result, Exception):
                    raise result
                then(result)

        cleanup = contextlib.ExitStack()
        cleanup.enter_context(self.holding())
        try:
            done, signal_fd = os.pipe()
            cleanup.callback(os.close, done)
            cleanup.callback(os.close, signal_fd)
            threading.Thread(target=run, daemon=True).start()
        except (OSError, RuntimeError) as error:
            with cleanup:
                then(f"the node cannot read the sources: {error}; check its limits")
        else:
            self._reactor.read(Descriptor(done), finish)

    def prepare(self, release: Release, then: Callable[[str], None], tree: WireSupervisor) -> None:
        """Imports a release for this tree. `then` gets the problem, or an empty text."""
        folder = release.code.folder
        if folder and not os.path.isdir(folder):
            then(f"its folder {folder} no longer exists; restore it, or deploy another release")
            return
        if release is self._in_zygote or not release.modules:
            then("")
            return
        if not self._spawner.is_ready:
            then("the zygote is restarting; try again")
            return
        release.unforked = _unforked(release, tree)
        # A rollback to a slow release needs its time, even if the tree has since dropped it.
        release.import_extension = max(release.import_extension, import_limit.extension_for(tree))
        server = self._server(release)
        specs = list(_leaves(tree))

        def imported(problem: str) -> None:
            if not problem and release is not self.table.current:
                for failed in server.failed_imports:
                    if _is_fatal(failed, release, specs):
                        problem = failed.text
                        break
            then(problem)

        server.when_ready(imported)

    # ------------------------------------------------------------ cleanup

    @contextlib.contextmanager
    def holding(self) -> Iterator[None]:
        """Keeps all releases and their fork servers, since an update may still go back to them."""
        self._holds += 1
        try:
            yield
        finally:
            self._holds -= 1
            self.collect_soon()

    def collect_soon(self) -> None:
        """Ends unused fork servers, and deletes the sources that no rollback can reach."""
        self._reactor.at_end_of_round(Contained(self._collect))

    def _collect(self) -> None:
        if self._holds or len(self.table.known) == 1:
            return
        processes = self._spawner.processes.values()
        addresses = {process.address for process in processes}
        self.table.unpin_removed(lambda address: address in addresses or self._is_declared(address))
        used = self.table.in_use(
            process.release for process in processes if process.release is not None
        )
        for release in self._servers.keys() - used:
            self._servers.pop(release).stop()
        unused = self.table.forget_others(used)
        if unused:
            self._store(self._discard, unused)
            # Replaced processes are old objects in reference cycles. A node allocates so little
            # that Python would leave them for a hundred deploys or more.
            gc.collect()

    def _discard(self, unused: Iterable[Code]) -> None:
        with self._discarding, contextlib.ExitStack() as others:
            for code in unused:
                others.callback(store.discard, code)  # one failure must not keep the others


def _difference(release: Release, now: Inputs, exempt: frozenset[bytes]) -> Difference:
    """Compares, and marks a changed release as stale, since the input may be restored later."""
    if release.inputs is None:
        return Difference(skipped=f"{NOT_COMPARED}: their record is lost; use `otp deploy`")
    difference = compare(release.inputs, now, release.exempt | exempt)
    if difference.names:
        release.is_stale = True  # nothing ever resets it, so any thread may set it
    return difference


def _unforked(release: Release, tree: WireSupervisor) -> tuple[str, ...]:
    """Returns the modules of a release that its fork server must not hold."""
    specs = list(_leaves(tree))
    names = {name for spec in specs for name in spec.modules}
    names -= {name for spec in specs for name in spec.shared_modules}
    names -= {*release.preload, release.setup.partition(":")[0]}
    return tuple(name for name in release.modules if name in names)


def _is_fatal(failed: ImportFailed, release: Release, specs: Iterable[WireChild]) -> bool:
    """Whether an import would also fail in a worker, which has its `setup`, variables and folder.

    If that is not certain, the start of the worker decides.
    """
    if failed.is_syntax_error or failed.module == release.setup.partition(":")[0]:
        return True
    if release.setup and failed.module not in release.preload:
        return False
    return not any(
        spec.env.keys() - {INDEX, COUNT} or spec.env_file or spec.cwd
        for spec in specs
        if failed.module in spec.modules
    )
