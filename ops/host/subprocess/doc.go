// Package subprocess runs a site's programs, keeps a bounded part of what a child process prints, and finds ports for
// local servers.
//
// Its writers accept everything and never fail, so a child is not blocked or ended by the bound. The package never interprets or
// escapes the output.
//
// It is not meant for other programs.
package subprocess
