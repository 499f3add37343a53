// Package consoleport is the port on which a controller serves the web console: its flags, its listener and its certificate.
//
// The console does not share the API's port, which asks every client for a certificate and cannot show a site's own. No failure
// here stops a controller: the cluster matters more than its console.
package consoleport
