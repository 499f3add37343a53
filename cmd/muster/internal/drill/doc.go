// Package drill is `muster drill`. It chooses the moments of the two failures, waits and reports. The controllers
// restart the job and stop a program that starts over, so the command may die at any time.
package drill
