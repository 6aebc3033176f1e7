# Builds the packages of a tag, and publishes them as a release and as an apt repository on GitHub Pages.
# docs/dev/release.md has the settings that it needs.
name: release
on:
  push:
    tags: ["v*"]
permissions: {contents: write, pages: write, id-token: write}
concurrency: release
jobs:
  release:
    runs-on: ubuntu-latest
    environment: github-pages
    env:
      GH_TOKEN: ${{ github.token }}
      MAINTAINER: ${{ vars.MAINTAINER }}
      HOMEPAGE: ${{ github.server_url }}/${{ github.repository }}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      - uses: actions/setup-go@v5
        with: {go-version-file: go.mod}
      - id: pages
        uses: actions/configure-pages@v5
      - run: test -n "$MAINTAINER" && make test deb
      - name: add the two releases before, and sign
        env:
          KEY: ${{ secrets.APT_KEY }}
          APT_URL: ${{ steps.pages.outputs.base_url }}
        run: |
          for tag in $(gh release list --limit 2 --json tagName --jq '.[].tagName'); do
            gh release download "$tag" --pattern '*.deb' --dir apt/pool --skip-existing
          done
          printf '%s\n' "$KEY" | gpg --batch --import
          make apt APT_KEY="$(gpg --list-secret-keys --with-colons | awk -F: '$1 == "fpr" { print $10; exit }')"
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes 'See CHANGELOG.md.' dist/*.deb
      - uses: actions/upload-pages-artifact@v3
        with: {path: apt}
      - uses: actions/deploy-pages@v4
