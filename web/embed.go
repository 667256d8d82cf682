// Package web holds the web client, which is plain ES modules without a build step. Start with main.js.
// Package transport/web bundles and serves it.
package web

import "embed"

// Sources has the files that browsers need, by their paths in this directory, such as "ui/log.js". The
// type declarations and the settings of tsc are not among them.
//
//go:embed index.html style.css manifest.json mark.* *.js */*.js
var Sources embed.FS
