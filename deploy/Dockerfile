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
# Add the image's own code, and its programs. Only here may programs have the names of Redis's.
RUN cd /opt/hashslot \
 && package="$(echo lib/python3*/site-packages)/deploy" \
 && mkdir "$package" && cp -r /src/deploy/image /src/deploy/healthcheck.py "$package" \
 && chmod -R a+rX "$package" && bin/python3 -m compileall -q "$package" \
 && script='#!/opt/hashslot/bin/python3\nfrom %s import main\nmain()\n' \
 && printf "$script" deploy.image.hashslot_program > bin/hashslot \
 && printf "$script" deploy.image.redis_server > bin/redis-server \
 && printf "$script" hashslot.cli.redis_cli > bin/redis-cli \
 && chmod 755 bin/redis-server bin/redis-cli

FROM python:3.12-slim
# A named volume inherits the owner and mode of its directory, in which any `user:` must be able to write. The user redis
# and the links are for files that were written for the official image, Grokzen's or Bitnami's.
RUN printf '%s:x:%s:%s::/data:/usr/sbin/nologin\n' hashslot 10001 10001 redis 999 999 >> /etc/passwd \
 && printf '%s:x:%s:\n' hashslot 10001 redis 999 >> /etc/group \
 && mkdir -p /data /bitnami/redis/data \
 && chown hashslot:hashslot /data /bitnami/redis/data && chmod 777 /data /bitnami/redis/data \
 && for bin in /usr/local/bin /redis/src /opt/bitnami/redis/bin; do \
      mkdir -p $bin && ln -s /opt/hashslot/bin/redis-server /opt/hashslot/bin/redis-cli $bin || exit; \
    done \
 && printf '#!/bin/sh\nexec python3 /opt/hashslot/entrypoint.py "$@"\n' > /usr/local/bin/docker-entrypoint.sh \
 && chmod 755 /usr/local/bin/docker-entrypoint.sh
# The base image has no bytecode, and the node's user cannot write any. Compile what every health check imports.
RUN python3 -IS -c 'import __future__, collections.abc, socket, ssl'
COPY --from=build /opt/hashslot /opt/hashslot
COPY deploy/entrypoint.py deploy/healthcheck.py /opt/hashslot/
ENV PATH=/opt/hashslot/bin:$PATH PYTHONUNBUFFERED=1
WORKDIR /data
# The script gives up root (deploy/image/users.py) and execs the node, which then runs as PID 1,
# receives SIGTERM and shuts down gracefully.
ENTRYPOINT ["python3", "/opt/hashslot/entrypoint.py"]
# Loading data and waiting for members can take a while. Failures do not count until the first success, or for 60 seconds.
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["python3", "-IS", "/opt/hashslot/healthcheck.py"]
