"""Code for Django, Sentry and OpenTelemetry. No module here imports its package unless
the program has imported it first."""
