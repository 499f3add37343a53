// Package console is the web console that every controller serves.
//
// Pages are rendered on the controller and get their data only from the public API, with the viewer's own credential. Everything
// that a browser loads is embedded in the binary. Under internal, site has the router, layout and script, session the logins, page the
// contract of a page and ui its components; each other package is one area of pages.
//
// It is not meant for other programs.
package console
