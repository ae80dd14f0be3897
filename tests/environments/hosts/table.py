"""The hosts, and their command lines. They run in a folder with the files of application/.

Programs from PyPI must be installed beside this Python, and Apache must be in PATH. The variable
MOD_WSGI is the path of a mod_wsgi.so that was built for this Python.
"""

from typing import NamedTuple

WORKERS = 3


class Host(NamedTuple):
    command: str  # with the fields {port}, {workers}, {folder} and {libraries}
    preloads: bool = False  # it imports the application once, and then forks its workers
    is_asgi: bool = False
    kills_hung_workers: bool = False
    build: str = ""  # a command that runs once, before the first start


_UWSGI = (
    "--master --processes {workers} --http-socket 127.0.0.1:{port} --module shop:wsgi "
    "--need-app --die-on-term --disable-logging"
)
_FORK_HOOKS = "--py-call-uwsgi-fork-hooks"
_GUNICORN = (
    "gunicorn shop:wsgi --preload --workers {workers} --bind 127.0.0.1:{port} "
    "--timeout 120 --no-control-socket"
)
_GRANIAN = "granian --workers {workers} --host 127.0.0.1 --port {port}"
_APACHE = (
    "apache2 -DFOREGROUND -d {folder} -f httpd.conf -C 'Define FOLDER {folder}' "
    "-C 'Define PORT {port}' -C 'Define WORKERS {workers}' "
    "-C 'Define LIBRARIES {libraries}'"
)

HOSTS = {
    # pyuwsgi is uWSGI as a wheel. Without _FORK_HOOKS, its forks run no handlers of
    # os.register_at_fork, and Python can crash in a worker if the master had a waiting thread.
    "uwsgi": Host(f"env NO_IMPORT_LOCK=1 pyuwsgi {_UWSGI}", preloads=True),
    "uwsgi-threads": Host(f"pyuwsgi {_UWSGI} {_FORK_HOOKS} --threads 4", preloads=True),
    "uwsgi-harakiri": Host(
        f"pyuwsgi {_UWSGI} {_FORK_HOOKS} --harakiri 120", preloads=True, kills_hung_workers=True
    ),
    "uwsgi-lazy": Host(f"pyuwsgi {_UWSGI} --lazy-apps"),
    "uwsgi-lazy-harakiri": Host(
        f"pyuwsgi {_UWSGI} --lazy-apps --harakiri 120", kills_hung_workers=True
    ),
    "gunicorn-sync": Host(_GUNICORN, preloads=True),
    "gunicorn-gthread": Host(f"{_GUNICORN} --threads 4", preloads=True),
    # gunicorn applies gevent's monkey patch after the fork, unless its configuration does so.
    "gunicorn-gevent": Host(f"{_GUNICORN} --worker-class gevent", preloads=True),
    "gunicorn-gevent-early": Host(
        f"{_GUNICORN} --worker-class gevent --config monkeypatch.py", preloads=True
    ),
    "uvicorn": Host(
        "uvicorn asyncshop:asgi --loop uvloop --workers {workers} --host 127.0.0.1 "
        "--port {port} --lifespan off --no-access-log "
        "--timeout-worker-healthcheck 120",
        is_asgi=True,
    ),
    "granian-wsgi": Host(f"{_GRANIAN} --interface wsgi --blocking-threads 4 shop:wsgi"),
    "granian-asgi": Host(
        f"{_GRANIAN} --interface asginl --loop uvloop asyncshop:asgi", is_asgi=True
    ),
    "mod_wsgi": Host(_APACHE),  # by default, the application runs in a subinterpreter
    "mod_wsgi-global": Host(f"{_APACHE} -DMAIN_INTERPRETER"),
    "double-fork": Host("python daemon.py {port} {workers}", preloads=True),
    "pyinstaller": Host(
        "dist/daemon/daemon {port} {workers}",
        preloads=True,
        build="pyinstaller daemon.py --paths . --log-level WARN "
        "--hidden-import raftnet.tasks.django "
        "--collect-submodules celery --collect-submodules kombu",
    ),
}
