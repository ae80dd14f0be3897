"""Code for Django, Sentry, OpenTelemetry and pydantic. No module here imports its package unless
the program has imported it first."""
