"""The secret file, tokens, URLs and TLS, shared by nodes, clients and the web process.

Importing `ssl` is slow, so programs import tls.py only when they have a secret or a credential.
"""

SECRET_VARIABLE = "RAFTNET_SECRET_FILE"
