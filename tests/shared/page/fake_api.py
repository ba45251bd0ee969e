"""A fake of the API with three nodes, some guests, and tasks that run in steps.

The page's tests use it. To work on the page without a lab, run ``python tests/shared/page/fake_api.py
[PORT]``, open http://127.0.0.1:PORT and log in as root with the password ``kvorum``. It serves the built page
with the strictest Content-Security-Policy that the page supports.
"""

from __future__ import annotations

import sys

import conformance
import fake_access
import fake_backup
import fake_backup_jobs
import fake_cluster
import fake_containers
import fake_disks
import fake_events
import fake_firewall
import fake_ha
import fake_launch
import fake_metrics
import fake_networks
import fake_node
import fake_notifications
import fake_operations
import fake_problems
import fake_protect
import fake_replication
import fake_rights
import fake_rolling
import fake_selftest
import fake_setup
import fake_storage
import fake_timeline
import fake_updates
import fake_verdicts
import fake_vms
from aiohttp import web
from fake_world import CSP, PAGE, WORLD, Handler, Refused, Task, World, answer_with, data, new_world, refuse

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import AuthenticationError


@web.middleware
async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Records the request, checks its ticket and CSRF token, and adds the real server's headers."""
    world = request.app[WORLD]
    if request.path.startswith("/api2/"):
        if request.method == "GET":
            world.get_paths.append(request.path.removeprefix("/api2/json"))
        elif "/ha/preview-" not in request.path:  # a preview changes nothing
            form = {key: str(value) for key, value in (await request.post()).items()}
            form.pop("digest", None)  # fake_vms.py checks it
            form.pop("kvorum-revert-failed", None)
            form.pop("kvorum-must-fit", None)
            world.requests.append((request.method, request.path.removeprefix("/api2/json"), form))
        public = request.path in ("/api2/json/access/ticket", "/api2/json/access/domains")
        if world.joining and request.path != "/api2/json/access/domains":
            return answer_with(
                AuthenticationError("permission denied - invalid PVE ticket").because(
                    ErrorCode.SESSION_EXPIRED
                )
            )
        if not public and (world.expired or not request.cookies.get("PVEAuthCookie", "").startswith("PVE")):
            return answer_with(
                AuthenticationError("permission denied - invalid PVE ticket").because(
                    ErrorCode.SESSION_EXPIRED
                )
            )
        token = request.headers.get("CSRFPreventionToken")
        if not public and request.method != "GET" and token != "5F000000:token":
            return answer_with(
                AuthenticationError("Permission denied - invalid csrf token").because(
                    ErrorCode.SESSION_EXPIRED
                )
            )
        if reason := fake_rights.refusal(world.granted, request):
            return refuse(403, reason)
    try:
        response = await handler(request)
    except Refused as refused:
        response = refused.response
    except web.HTTPNotFound:
        response = refuse(501, f"Method '{request.method} {request.path}' not implemented")
    response.headers["Content-Security-Policy"] = CSP
    response.headers["X-Content-Type-Options"] = "nosniff"
    return response


async def no_dependents(request: web.Request) -> web.Response:
    return data([])


async def no_former_drives(request: web.Request) -> web.Response:
    return data({})


async def tasks(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    return data([task.row() for task in reversed(world.tasks) if world.lists_tasks])


async def node_tasks(request: web.Request) -> web.Response:
    rows = [task.row() for task in reversed(request.app[WORLD].tasks)]
    query, node = request.query, request.match_info["node"]
    rows = [row for row in rows if row["node"] == node and row["id"] == query.get("vmid", row["id"])]
    if query.get("errors") == "1":
        rows = [row for row in rows if row.get("status", "OK") != "OK"]
    return data(rows[: int(query.get("limit", 50))])


def task_of(request: web.Request) -> Task:
    upid = request.match_info["upid"]
    for task in request.app[WORLD].tasks:
        if task.upid == upid:
            return task
    raise web.HTTPNotFound


async def task_log(request: web.Request) -> web.Response:
    task = task_of(request)
    start, limit = int(request.query.get("start", 0)), int(request.query.get("limit", 50))
    lines = [{"n": n, "t": text} for n, text in enumerate(task.log, 1)]
    return web.json_response({"data": lines[start : start + limit], "total": len(lines)})


async def task_status(request: web.Request) -> web.Response:
    task = task_of(request)
    row = task.row() | {"status": "running"}
    if task.endtime is not None:
        row |= {"status": "stopped", "exitstatus": task.status}
    return data(row)


async def task_stop(request: web.Request) -> web.Response:
    task_of(request).end("received interrupt")
    return data(None)


async def page(request: web.Request) -> web.StreamResponse:
    name = request.match_info["file"] or "index.html"
    path = (PAGE / name).resolve()
    if not path.is_relative_to(PAGE) or not path.is_file():
        raise web.HTTPNotFound
    caching = "max-age=31536000, immutable" if name.startswith("assets/") else "no-store"
    return web.FileResponse(path, headers={"Cache-Control": caching})


def application(world: World) -> web.Application:
    """Returns the server application for a world."""
    app = web.Application(middlewares=[conformance.middleware, guard])
    app[WORLD] = world
    api = "/api2/json"
    cluster = f"{api}/kvorum/cluster"
    guest = f"{api}/nodes/{{node}}/qemu/{{vmid}}"
    task = f"{api}/nodes/{{node}}/tasks/{{upid}}"
    app.router.add_post(f"{api}/access/ticket", fake_access.ticket)
    app.router.add_get("/api2/events", fake_events.events)
    fake_disks.add_routes(app.router, api)
    fake_setup.add_routes(app.router, api)
    fake_updates.add_routes(app.router, api)
    app.router.add_post(f"{api}/access/tfa/{{user}}", fake_access.add_factor)
    app.router.add_delete(f"{api}/access/tfa/{{user}}/{{id}}", fake_access.remove_factor)
    app.router.add_post(f"{api}/access/users/{{user}}/token/{{token}}", fake_access.add_token)
    app.router.add_delete(f"{api}/access/users/{{user}}/token/{{token}}", fake_access.remove_token)
    app.router.add_put(f"{api}/access/password", fake_access.set_password)
    for path, handler in (
        (f"{api}/access/domains", fake_access.domains),
        (f"{api}/access/users", fake_access.users),
        (f"{api}/access/acl", fake_access.acl),
        (f"{api}/access/permissions", fake_access.permissions),
        (f"{api}/access/tfa/{{user}}", fake_access.factors),
        (f"{api}/access/users/{{user}}/token", fake_access.tokens),
        (f"{api}/cluster/status", fake_cluster.cluster_status),
        (f"{api}/cluster/resources", fake_cluster.resources),
        (f"{api}/cluster/tasks", tasks),
        (f"{api}/nodes/{{node}}/tasks", node_tasks),
        (f"{api}/cluster/config/nodes", fake_cluster.config_nodes),
        (f"{api}/kvorum/quorum", fake_cluster.quorum),
        (f"{api}/kvorum/links", fake_cluster.links),
        (f"{cluster}/votes", fake_cluster.forecast),
        (f"{cluster}/adoption-plan", fake_cluster.adoption_plan),
        (f"{cluster}/tokens", fake_cluster.join_tokens),
        (f"{cluster}/fingerprint", fake_cluster.fingerprint),
        (f"{cluster}/nodes/{{node}}/page-certificate", fake_cluster.certificate),
        (f"{cluster}/qdevice/hostkey", fake_cluster.host_key),
        (f"{api}/cluster/config/join", fake_cluster.join_answer),
        (f"{api}/cluster/config/qdevice", fake_cluster.device),
        (f"{api}/cluster/ha/status/current", fake_ha.status),
        (f"{api}/kvorum/cluster/ha/outlook", fake_ha.outlook),
        (f"{api}/cluster/ha/rules", fake_ha.rules),
        (f"{api}/cluster/ha/resources", fake_ha.resources),
        (f"{api}/cluster/ha/resources/{{sid}}", fake_ha.resource),
        (f"{api}/cluster/replication", fake_replication.all_jobs),
        (f"{api}/nodes/{{node}}/replication", fake_replication.jobs),
        (f"{api}/kvorum/orphaned-copies", fake_replication.removed_guests),
        (f"{api}/kvorum/copies/{{vmid}}", fake_replication.copies),
        (f"{api}/nodes/{{node}}/network", fake_node.network),
        (f"{api}/nodes/{{node}}/status", fake_node.node_status),
        (f"{guest}/status/current", fake_vms.guest_status),
        (f"{guest}/config", fake_vms.guest_config),
        (f"{guest}/migrate", fake_vms.migrate_check),
        (f"{guest}/agent/network-get-interfaces", fake_vms.interfaces),
        (f"{guest}/cloudinit", fake_vms.cloud_init),
        (f"{guest}/pending", fake_vms.guest_pending),
        (f"{guest}/snapshot", fake_vms.snapshots),
        (f"{guest}/vncwebsocket", fake_vms.console),
        (f"{api}/nodes/{{node}}/vncwebsocket", fake_vms.console),
        (f"/api2/png/kvorum{guest.removeprefix(api)}/screenshot", fake_vms.screenshot),
        (f"/api2/png/kvorum{guest.removeprefix(api)}/preview", fake_vms.screenshot),
        (f"{api}/cluster/nextid", fake_vms.next_id),
        (f"{api}/storage", fake_storage.entries),
        (f"{api}/kvorum/storage-kinds", fake_storage.kinds),
        (f"{api}/nodes/{{node}}/scan/{{kind}}", fake_storage.scan),
        (f"{api}/nodes/{{node}}/storage", fake_storage.node_storages),
        (f"{api}/nodes/{{node}}/storage/{{storage}}/content", fake_storage.volumes),
        (f"{api}/kvorum/nodes/{{node}}/storage/{{storage}}/usage", fake_storage.usage),
        (f"{api}/nodes/{{node}}/capabilities/qemu/cpu", fake_node.cpu_models),
        (f"{api}/nodes/{{node}}/capabilities/qemu/machines", fake_node.machines),
        (f"{task}/log", task_log),
        (f"{task}/status", task_status),
    ):
        app.router.add_get(path, handler)
    app.router.add_post(f"{guest}/status/{{action:start|stop|shutdown|reboot|reset}}", fake_vms.power)
    app.router.add_post(f"{guest}/migrate", fake_vms.migrate)
    fake_notifications.add_routes(app, api)
    fake_containers.add_routes(app, api)
    fake_launch.add_routes(app, api)
    fake_firewall.add_routes(app, api)
    fake_metrics.add_routes(app, api)
    fake_networks.add_routes(app, api)
    fake_backup_jobs.add_routes(app, api)
    fake_problems.add_routes(app, api)
    fake_operations.add_routes(app, api)
    fake_protect.add_routes(app, api)
    fake_selftest.add_routes(app, api)
    fake_rolling.add_routes(app, api)
    fake_verdicts.add_routes(app, api)
    app.router.add_get(f"{api}/kvorum/dependents", no_dependents)
    app.router.add_get(f"{api}/kvorum/guests/{{vmid}}/detached-disks", no_former_drives)
    app.router.add_post(f"{cluster}/ha/preview-{{kind}}", fake_ha.preview)
    app.router.add_post(f"{api}/kvorum/nodes/{{node}}/ha/enable", fake_ha.enable)
    app.router.add_get(f"{api}/storage/{{storage}}", fake_storage.entry)
    app.router.add_put(f"{api}/storage/{{storage}}", fake_storage.change)
    app.router.add_get(f"{api}/cluster/replication/{{id}}", fake_replication.job)
    app.router.add_post(f"{api}/nodes/{{node}}/network", fake_node.change_network)
    app.router.add_put(f"{api}/nodes/{{node}}/network", fake_node.apply_network)
    app.router.add_delete(f"{api}/nodes/{{node}}/network", fake_node.change_network)
    app.router.add_put(f"{api}/nodes/{{node}}/network/{{iface}}", fake_node.change_network)
    app.router.add_delete(f"{api}/nodes/{{node}}/network/{{iface}}", fake_node.change_network)
    app.router.add_post(f"{api}/kvorum/nodes/{{node}}/network/confirm", fake_node.confirm_network)
    app.router.add_post(f"{api}/nodes/{{node}}/vzdump", fake_backup.make)
    app.router.add_get(f"{api}/nodes/{{node}}/vzdump/defaults", fake_backup.defaults)
    app.router.add_get(f"{api}/kvorum/cluster/backup-plan", fake_backup.plan)
    app.router.add_post(f"{api}/kvorum/nodes/{{node}}/restore-test", fake_backup.test)
    app.router.add_put(f"{api}/nodes/{{node}}/storage/{{storage}}/content/{{volume}}", fake_backup.annotate)
    app.router.add_post(f"{api}/access/domains/{{realm}}/sync", fake_access.sync)
    app.router.add_get(f"{api}/cluster/jobs/realm-sync", fake_access.sync_jobs)
    app.router.add_post(f"{api}/cluster/jobs/realm-sync/{{id}}", fake_access.change_sync_job)
    app.router.add_put(f"{api}/cluster/jobs/realm-sync/{{id}}", fake_access.change_sync_job)
    app.router.add_delete(f"{api}/cluster/jobs/realm-sync/{{id}}", fake_access.change_sync_job)
    app.router.add_post(f"{api}/cluster/replication", fake_replication.add)
    app.router.add_put(f"{api}/cluster/replication/{{id}}", fake_replication.change)
    app.router.add_delete(f"{api}/cluster/replication/{{id}}", fake_replication.remove)
    app.router.add_post(f"{api}/nodes/{{node}}/replication/{{id}}/schedule_now", fake_replication.run)
    app.router.add_post(f"{api}/kvorum/copies/{{vmid}}/{{kind:clone|recover}}", fake_replication.begin)
    app.router.add_delete(f"{api}/kvorum/copies/{{vmid}}", fake_replication.delete_copy)
    fake_timeline.add_routes(app, api)
    app.router.add_post(f"{api}/cluster/ha/resources", fake_ha.add)
    app.router.add_post(f"{api}/kvorum/cluster/ha/fence-confirm", fake_ha.confirm_off)
    app.router.add_put(f"{api}/cluster/ha/resources/{{sid}}", fake_ha.change)
    app.router.add_delete(f"{api}/cluster/ha/resources/{{sid}}", fake_ha.remove)
    app.router.add_post(f"{api}/cluster/ha/rules", fake_ha.add_rule)
    app.router.add_post(f"{api}/storage", fake_storage.add)
    app.router.add_delete(f"{api}/storage/{{storage}}", fake_storage.remove)
    storage = f"{api}/nodes/{{node}}/storage/{{storage}}"
    app.router.add_get(f"{api}/nodes/{{node}}/query-url-metadata", fake_storage.metadata)
    app.router.add_post(f"{storage}/upload", fake_storage.upload)
    app.router.add_post(f"{storage}/download-url", fake_storage.download)
    app.router.add_delete(f"{storage}/content/{{volume}}", fake_storage.delete)
    app.router.add_get(f"{guest}/feature", fake_vms.feature)
    app.router.add_put(f"{guest}/cloudinit", fake_vms.cloud_init)
    app.router.add_put(f"{guest}/config", fake_vms.set_guest_config)
    app.router.add_put(f"{guest}/resize", fake_vms.grow_disk)
    app.router.add_put(f"{guest}/snapshot/{{name}}/config", fake_vms.describe_snapshot)
    app.router.add_delete(guest, fake_vms.destroy_guest)
    app.router.add_delete(f"{guest}/snapshot/{{name}}", fake_vms.delete_snapshot)
    for path, handler in (
        (f"{guest}/config", fake_vms.set_guest_config),
        (f"{guest}/move_disk", fake_vms.move_disk),
        (f"{api}/kvorum{guest.removeprefix(api)}/enroll-efi-keys", fake_vms.enroll_efi_keys),
        (f"{guest}/clone", fake_vms.clone_guest),
        (f"{guest}/template", fake_vms.make_template),
        (f"{guest}/snapshot", fake_vms.take_snapshot),
        (f"{guest}/{{kind:vncproxy|termproxy}}", fake_vms.offer_console),
        (f"{api}/nodes/{{node}}/{{kind:termproxy}}", fake_vms.offer_console),
        ("/api2/spiceconfig/nodes/{node}/qemu/{vmid}/spiceproxy", fake_vms.viewer_file),
        (f"{api}/nodes/{{node}}/qemu", fake_vms.create_guest),
    ):
        app.router.add_post(path, handler)
    for path, handler in (
        (f"{api}/cluster/config", fake_cluster.create_cluster),
        (f"{api}/cluster/config/join", fake_cluster.join_cluster),
        (f"{cluster}/tokens", fake_cluster.make_token),
        (f"{cluster}/votes", fake_cluster.set_votes),
        (f"{cluster}/adopt", fake_cluster.adopt),
        (f"{cluster}/leave", fake_cluster.leave_cluster),
        (f"{cluster}/qdevice", fake_cluster.set_up_device),
    ):
        app.router.add_post(path, handler)
    for path, handler in (
        (f"{cluster}/tokens/{{id}}", fake_cluster.revoke_token),
        (f"{cluster}/nodes/{{node}}/page-certificate", fake_cluster.take_certificate),
        (f"{cluster}/qdevice", fake_cluster.remove_device),
        (f"{api}/cluster/config/nodes/{{node}}", fake_cluster.remove_node),
    ):
        app.router.add_delete(path, handler)
    app.router.add_delete(task, task_stop)
    app.router.add_get("/{file:(?!api2/).*}", page)
    return app


if __name__ == "__main__":
    web.run_app(
        application(new_world()), host="127.0.0.1", port=int(sys.argv[1]) if len(sys.argv) > 1 else 8007
    )
