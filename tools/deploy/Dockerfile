# One image for nodes, the web process, worker pools and commands. At the top of the checkout, run:
#   docker build --tag raftnet --file tools/deploy/Dockerfile .
# To choose another version of Python, add: --build-arg PYTHON=3.14
ARG PYTHON=3.15
FROM python:${PYTHON}-slim
COPY pyproject.toml README.md protocol.md /source/
COPY .ci/packagebuild.py /source/.ci/
COPY raftnet /source/raftnet/
RUN pip install --no-cache-dir /source
# A new Docker volume at /data gets this owner.
RUN groupadd --gid 10001 raftnet && useradd --uid 10001 --gid 10001 --no-log-init raftnet \
    && install -d -o raftnet -g raftnet /data
USER 10001:10001
ENV PYTHONUNBUFFERED=1
ENTRYPOINT ["raftnet"]
