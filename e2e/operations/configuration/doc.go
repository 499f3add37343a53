// Package configuration tests changes of the configuration under running jobs, and by several operators at once. It has no code
// outside its tests.
package configuration
