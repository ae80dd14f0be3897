"""A configuration file for gunicorn that applies gevent's monkey patch before the import."""

from gevent import monkey

monkey.patch_all()
