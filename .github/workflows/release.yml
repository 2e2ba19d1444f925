# Publishes to PyPI and to the repository's container registry. See "Releasing" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  workflow_dispatch:  # On a branch, this builds and tests everything, and publishes nothing.

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/test.yml

  nightly:
    uses: ./.github/workflows/nightly.yml

  packages:
    name: The sdist and the pure Python wheel
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: python -m pip install --constraint .ci/constraints.txt uv
      - run: .ci/build_packages dist
      - name: Check that the tag names the version in node/base/version.py
        if: github.ref_type == 'tag'
        run: ls "dist/hashslot-${GITHUB_REF_NAME#v}.tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: dist-portable
          path: dist/hashslot-*

  wheels:
    name: Wheels on ${{ matrix.os }}
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, ubuntu-24.04-arm, macos-latest]
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: python -m pip install --constraint .ci/constraints.txt cibuildwheel twine
      - run: python -m cibuildwheel --output-dir wheelhouse
      - run: python -m twine check --strict wheelhouse/*.whl
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.os }}
          path: wheelhouse/*.whl

  images:
    name: Image for ${{ matrix.arch }}
    needs: wheels
    strategy:
      matrix:
        include:
          - {os: ubuntu-latest, arch: amd64}
          - {os: ubuntu-24.04-arm, arch: arm64}
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: dist-${{ matrix.os }}
          path: wheelhouse
      - run: >-
          deploy/build_image hashslot --build-arg PREBUILT=yes
          --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - name: Start six nodes and one server, and save the images
        run: |
          docker run --detach --name cluster hashslot
          timeout 120 sh -c 'until docker logs cluster | grep "The cluster is ready"; do sleep 1; done'
          docker exec cluster hashslot cluster check
          docker run --detach --name server hashslot:server
          timeout 120 sh -c 'until docker exec server redis-cli ping | grep PONG; do sleep 1; done'
          docker save --output image.tar hashslot:latest hashslot:server
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.arch }}
          path: image.tar

  publish-packages:
    name: Publish to PyPI
    if: github.ref_type == 'tag'
    needs: [test, nightly, packages, wheels, images]
    runs-on: ubuntu-latest
    environment: pypi
    permissions:
      id-token: write  # Trusted publishing: PyPI accepts this job's identity, so no token is stored.
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  publish-image:
    name: Publish the image
    needs: publish-packages
    runs-on: ubuntu-latest
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: image-*
      - name: Push both architectures under each image's tags
        env:
          TOKEN: ${{ github.token }}
        run: |
          name="ghcr.io/${GITHUB_REPOSITORY,,}"
          tag="$name:${GITHUB_REF_NAME#v}"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for arch in amd64 arm64; do
            docker load --input "image-$arch/image.tar"
            docker tag hashslot:latest "$tag-$arch"
            docker push "$tag-$arch"
            docker tag hashslot:server "$tag-server-$arch"
            docker push "$tag-server-$arch"
          done
          docker buildx imagetools create --tag "$tag" --tag "$name:latest" "$tag-amd64" "$tag-arm64"
          docker buildx imagetools create --tag "$tag-server" --tag "$name:server" "$tag-server-amd64" "$tag-server-arm64"
