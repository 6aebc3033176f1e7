# Builds the packages of a tag, and publishes them as a release and as an apt repository on GitHub Pages.
# docs/dev/release.md has the settings that it needs. It can be run again after a failure in any step.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions: {contents: write, pages: write, id-token: write}
concurrency: release
defaults:
  run:
    shell: bash # with pipefail
jobs:
  release:
    runs-on: ubuntu-24.04
    environment: github-pages
    env:
      MAINTAINER: ${{ vars.MAINTAINER }}
      HOMEPAGE: ${{ github.server_url }}/${{ github.repository }}
      PRERELEASE: ${{ contains(github.ref_name, '-') }}
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-go@v6 # reads the toolchain line, which v5 ignores
        with: {go-version-file: go.mod}
      - id: pages
        uses: actions/configure-pages@v5
      - name: check the settings
        run: |
          : "${MAINTAINER:?set this variable of the repository; see docs/dev/release.md}"
          version=$(packaging/version "$GITHUB_REF_NAME")
          echo "RELEASE=$version" >>"$GITHUB_ENV"
      - name: install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends apt-utils gpgv lintian
      - run: make vulns test test-agents
      - name: build
        run: make deb VERSION="$RELEASE"
      - name: download the latest releases
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          tags=$(gh release list --exclude-drafts --exclude-pre-releases --limit 3 --json tagName --jq '.[].tagName')
          for tag in $tags; do
            gh release download "$tag" --pattern '*.deb' --dir apt/pool
          done
      - name: sign with every key of the secret
        env:
          KEYS: ${{ secrets.APT_KEY }}
          APT_URL: ${{ steps.pages.outputs.base_url }}
        run: |
          GNUPGHOME=$(mktemp -d)
          export GNUPGHOME
          trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
          gpg --batch --import <<<"${KEYS:?set the secret APT_KEY; see docs/dev/release.md}"
          fingerprints=$(gpg --list-secret-keys --with-colons | awk -F: '$1 == "fpr" && last == "sec" { printf "%s ", $10 } { last = $1 }')
          make apt VERSION="$RELEASE" APT_KEY="$fingerprints"
      - run: make lintian
      - name: install the packages
        run: sudo packaging/apt/try apt "$RELEASE"
      - name: publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          tag=$GITHUB_REF_NAME
          if ! draft=$(gh release view "$tag" --json isDraft --jq .isDraft); then
            gh release create "$tag" --draft --verify-tag --prerelease="$PRERELEASE" --notes 'See CHANGELOG.md.'
            draft=true
          fi
          if [ "$draft" = true ]; then
            gh release upload "$tag" --clobber dist/*.deb
            gh release edit "$tag" --draft=false
          fi
      # Hosts upgrade from the repository unattended, so a pre-release stays out of it.
      - if: env.PRERELEASE == 'false'
        uses: actions/upload-pages-artifact@v4
        with:
          path: apt
          name: apt-${{ github.run_attempt }} # deploy-pages fails on two artifacts of one name
      - if: env.PRERELEASE == 'false'
        uses: actions/deploy-pages@v4
        with:
          artifact_name: apt-${{ github.run_attempt }}
