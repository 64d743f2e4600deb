#!/bin/sh
# Writes ../templates/envelopes.js from envelopes.js and its packages. It needs Node.js 26 and npm.
set -eu
cd "$(dirname "$0")"
npm install --silent --no-package-lock --no-audit --no-fund
{
    echo '/*! Made by ballot/web/voting/bundle/build.sh from ballot/web/voting/bundle/envelopes.js, with these packages:'
    for package in @hpke/common @hpke/core @noble/curves @noble/ed25519 @noble/hashes; do
        node -p "'$package ' + require('./node_modules/$package/package.json').version"
        cat "node_modules/$package/LICENSE"
    done
    echo '*/'
    npx esbuild envelopes.js --bundle --minify --format=iife --global-name=envelopes --legal-comments=none \
        --target=chrome89,firefox88,safari14.1
} > ../templates/envelopes.js
