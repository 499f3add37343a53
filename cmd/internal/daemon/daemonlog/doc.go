// Package daemonlog gives muster-controller and muster-agent the same options for the level and the format of their logs.
//
// A flag overrides the configuration file, which overrides the environment.
package daemonlog
