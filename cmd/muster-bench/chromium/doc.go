// Package chromium loads pages in headless Chromium, and reports how long each takes to appear. `muster bench console` uses it.
//
// It speaks the few DevTools commands that it needs over a pipe. A DevTools library would add megabytes, and their start-up
// time, to every run of `muster`. The browser accepts any certificate, so it is only for the benchmark's own local cluster.
package chromium
