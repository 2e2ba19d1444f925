# The image for all container setups; see docs/containers.md.
# Builds with BuildKit and with the classic builder. The base image must provide apt-get and python3 (3.11 or newer) with
# venv, pip and its headers.

FROM python:3.12-slim AS build
# Compile the native engine in this stage, so that the final image contains no compiler.
RUN apt-get update \
 && apt-get install --yes --quiet --no-install-recommends gcc libc6-dev
COPY . /src
# Remove what is unused at run time: Lua versions other than 5.1, sources of compiled modules, debug symbols, installers,
# and rich's syntax-highlighting dependencies.
RUN python3 -m venv /opt/hashslot \
 && HASHSLOT_NATIVE=1 /opt/hashslot/bin/python3 -m pip install --no-cache-dir --disable-pip-version-check '/src[jsonpath]' \
 && find /opt/hashslot \( -name '*.py[xi]' -o -name '*.px[di]' -o -name '*.[ch]' \) -delete \
 && find /opt/hashslot -path '*/lupa/lua*.so' ! -name 'lua51.*' -delete \
 && find /opt/hashslot -name '*.so' -exec strip --strip-unneeded {} + \
 && /opt/hashslot/bin/python3 -m pip uninstall --yes --quiet --disable-pip-version-check \
    pygments markdown-it-py mdurl setuptools pip

FROM python:3.12-slim
# Set the owner of /data before the volume is created, because a named volume inherits it.
RUN echo 'hashslot:x:10001:10001::/data:/usr/sbin/nologin' >> /etc/passwd \
 && echo 'hashslot:x:10001:' >> /etc/group \
 && mkdir /data && chown hashslot:hashslot /data
# The base image has no bytecode, and the node's user cannot write any. Compile what every health check imports.
RUN python3 -IS -c 'import __future__, collections.abc, socket, ssl'
COPY --from=build /opt/hashslot /opt/hashslot
COPY deploy/entrypoint.py deploy/healthcheck.py /opt/hashslot/
ENV PATH=/opt/hashslot/bin:$PATH PYTHONUNBUFFERED=1
USER hashslot
WORKDIR /data
# The script execs the node, which then runs as PID 1, receives SIGTERM and shuts down gracefully.
ENTRYPOINT ["python3", "/opt/hashslot/entrypoint.py"]
# Loading data and waiting for members can take a while. Failures do not count until the first success, or for 60 seconds.
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["python3", "-IS", "/opt/hashslot/healthcheck.py"]
