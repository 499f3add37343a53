// Package chromium loads pages in headless Chromium, and reports how long each takes to appear. `muster bench console` uses it.
//
// The browser accepts any certificate, so it is only for the benchmark's own local cluster.
package chromium
