# .github/workflows/deploy.yml. It has not been run on GitHub.
name: deploy
on:
  push:
    branches: [main]
concurrency: deploy # an older commit must not come last
jobs:
  deploy:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with: { node-version: 26 }
      - run: npm install -g "$TARBALL"
        env:
          TARBALL: ${{ vars.MUSTER_TARBALL }} # the address of muster-0.5.0.tgz, which `npm run package` makes
      - name: Let ssh in
        run: |
          install -d -m 700 ~/.ssh
          printf '%s\n' "$KEY" | install -m 600 /dev/stdin ~/.ssh/id_ed25519
          printf '%s\n' "$KNOWN_HOSTS" >~/.ssh/known_hosts
        env:
          KEY: ${{ secrets.DEPLOY_SSH_KEY }}
          KNOWN_HOSTS: ${{ vars.KNOWN_HOSTS }} # the output of ssh-keyscan HOST…, checked by you
      - run: muster deploy
        env:
          SHOP_DATABASE_URL: ${{ secrets.SHOP_DATABASE_URL }}
