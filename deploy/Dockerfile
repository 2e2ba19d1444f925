# The image for all container setups; see docs/containers.md.
# Builds with BuildKit and with the classic builder. The base image must provide apt-get and python3 (3.11 or newer) with
# venv, pip and its headers.

FROM python:3.12-slim AS build
# Compile the native engine in this stage, so that the final image contains no compiler.
RUN apt-get update \
 && apt-get install --yes --quiet --no-install-recommends gcc libc6-dev
COPY . /src
# Install the versions that CI tests. Newer releases of pip need the second variable for the build's own requirements.
ENV PIP_CONSTRAINT=/src/.ci/constraints.txt PIP_BUILD_CONSTRAINT=/src/.ci/constraints.txt \
    PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1 HASHSLOT_NATIVE=1
# By default the wheel is built from the checkout. With `--build-arg PREBUILT=yes` it is taken from wheelhouse/.
ARG PREBUILT=no
RUN python3 -m venv /opt/hashslot \
 && if [ "$PREBUILT" = yes ]; then set -- --no-index --find-links /src/wheelhouse hashslot; else set -- /src; fi \
 && /opt/hashslot/bin/python3 -m pip wheel --no-deps --wheel-dir /wheel "$@"
# Remove what is unused at run time: Lua versions other than 5.1, sources of compiled modules, debug symbols, installers,
# and rich's syntax-highlighting dependencies. The last command fails if the native engine does not load.
RUN /opt/hashslot/bin/python3 -m pip install "$(echo /wheel/*.whl)[jsonpath]" \
 && find /opt/hashslot \( -name '*.py[xi]' -o -name '*.px[di]' -o -name '*.[ch]' \) -delete \
 && find /opt/hashslot -path '*/lupa/lua*.so' ! -name 'lua51.*' -delete \
 && find /opt/hashslot -name '*.so' -exec strip --strip-unneeded {} + \
 && /opt/hashslot/bin/python3 -m pip uninstall --yes --quiet pygments markdown-it-py mdurl setuptools pip \
 && /opt/hashslot/bin/hashslot --version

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
