# Builds the packages and the image of a version tag, and attaches them to a draft release. A maintainer publishes it.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - name: Free disk space for the build
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names this version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Build and test the archives, Debian packages, wheels and npm packages
        run: .ci/in-container .ci/packages
        env:
          # The maintainer of the Debian package. Repository variables override the owner's GitHub address.
          DEBFULLNAME: ${{ vars.DEBFULLNAME || github.repository_owner }}
          DEBEMAIL: ${{ vars.DEBEMAIL || format('{0}@users.noreply.github.com', github.repository_owner) }}
      - name: Build the image
        run: docker build --tag "balas:${GITHUB_REF_NAME#v}" .
      - name: Add the image to the packages and their checksums
        run: |
          sudo chown -R "$(id -u)" target
          cd target/packages
          image=balas-image-${GITHUB_REF_NAME#v}-x86_64.tar.gz
          docker save "balas:${GITHUB_REF_NAME#v}" | gzip >"$image"
          sha256sum "$image" >>SHA256SUMS
          sha256sum --check SHA256SUMS
        shell: bash
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: target/packages
          if-no-files-found: error
          retention-days: 7

  # Only this job may write, and it runs nothing from the repository.
  attach:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" packages/* --draft --verify-tag \
            --title "Balas ${GITHUB_REF_NAME#v}" --notes "CHANGELOG.md lists the changes."
