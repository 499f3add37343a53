// Package console drives the web console in Chromium, against real clusters. It has no code outside its tests, which have the build
// tag "integration".
//
// A violation of the Content-Security-Policy, a script error, or a request to a host other than this one fails the test. With
// MUSTER_SCREENSHOTS=DIR the tests save pictures of the pages there, in light and dark.
package console
