# Builds a tag with "make release" and publishes it. A registry whose secret is not set is left out. See CONTRIBUTING.md.
name: release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    container: debian:12
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates git make
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: The tag names the version
        run: head -n 1 debian/changelog | grep -F "(${GITHUB_REF_NAME#v}-"
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make release
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: build/release

  # A job for each place, so that one that fails can be run again alone.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    strategy:
      fail-fast: false
      matrix:
        place: [files, pypi, rubygems, npm, images]
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check SHA256SUMS

      - if: matrix.place == 'files'
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes 'See CHANGELOG.md.' ./*

      - if: matrix.place == 'pypi'
        env:
          TWINE_USERNAME: __token__
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
        run: '[ -z "$TWINE_PASSWORD" ] || pipx run twine upload ./*.whl'

      - if: matrix.place == 'rubygems'
        env:
          GEM_HOST_API_KEY: ${{ secrets.RUBYGEMS_KEY }}
        run: '[ -z "$GEM_HOST_API_KEY" ] || gem push ./*.gem'

      - if: matrix.place == 'npm'
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          [ -n "$NPM_TOKEN" ] || exit 0
          registry=$(npm config get registry)
          npm config set "${registry#https:}:_authToken" "$NPM_TOKEN"
          npm publish ./pg-queen-*.tgz

      - if: matrix.place == 'images'
        env:
          REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
          LOGIN: ${{ secrets.IMAGE_LOGIN }}
        run: |
          [ -n "$LOGIN" ] || exit 0
          for image in queen-*-linux-amd64.oci.tar; do
            tag=${image#queen-}
            skopeo copy --dest-creds "$LOGIN" "oci-archive:$image" "docker://$REPOSITORY:${tag%-linux-*}"
          done
