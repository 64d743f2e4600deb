"""Lets a running process of 0.8.0 or earlier go on after this version is installed over it.

Such a process has loaded some modules under their former names. If it now imports a new file, that
file must get those modules, and not second copies with their own state. So each package into which
modules have moved imports this one first. In any other process, it does nothing.

Delete in 0.12.0.
"""

import sys

MOVED = {
    "client.fixed_options": "client.starting.fixed_options",
    "client.lasting_logs": "client.projects.production_logs",
    "client.literal_tree": "client.projects.tree_identity",
    "client.older_connections": "client.handles.older_connections",
    "client.only_node": "client.projects.only_node",
    "client.origin": "client.projects.origin",
    "client.other_user": "client.service.other_user",
    "client.project": "client.projects.project",
    "client.report_logging": "client.starting.report_logging",
    "client.sent_handles": "client.handles.sent_handles",
    "client.shared_async_client": "client.handles.shared_async_client",
    "client.shared_client": "client.handles.shared_client",
    "client.start_limit": "client.starting.start_limit",
    "client.state_places": "client.service.state_folders",
    "client.systemd_unit": "client.service.systemd_unit",
    "client.volumes": "client.service.volumes",
    "core.after_import": "core.imports.after_import",
    "core.alerts": "core.protocol.alert_tasks",
    "core.contained_reactor": "core.loop.contained_reactor",
    "core.containment": "core.loop.containment",
    "core.direct": "core.protocol.direct_calls",
    "core.frames": "core.protocol.frames",
    "core.generators": "core.reducers.random_generators",
    "core.import_limit": "core.imports.import_limit",
    "core.importer": "core.imports.importer",
    "core.lazy_imports": "core.reducers.lazy_imports",
    "core.log_names": "core.node_files.log_names",
    "core.marker": "core.node_files.run_marker",
    "core.newer": "core.reducers.older_receivers",
    "core.node_names": "core.network.certificate_names",
    "core.off_path": "core.imports.outside_modules",
    "core.plain_data": "core.reducers.plain_data",
    "core.python_path": "core.imports.python_path",
    "core.reactor": "core.loop.reactor",
    "core.release": "core.protocol.release",
    "core.script_content": "core.variables.changes",
    "core.script_notices": "core.variables.notices",
    "core.script_variables": "core.variables.script_variables",
    "core.short_path": "core.protocol.short_path",
    "core.singleton_addresses": "core.protocol.singleton_addresses",
    "core.slots": "core.protocol.key_slots",
    "core.tcp": "core.network.tcp",
    "core.tls": "core.network.node_tls",
    "core.tls_clients": "core.network.client_tls",
    "core.transport": "core.network.transport",
}
"""Each has moved into a new package: an old process would not run an existing `__init__` again."""

for _old, _new in MOVED.items():
    if _loaded := sys.modules.get(f"otp.{_old}"):
        sys.modules[f"otp.{_new}"] = _loaded
