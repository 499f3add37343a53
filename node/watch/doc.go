// Package watch watches what the programs of running attempts do: it follows their output (output.go), counts
// their signs of progress (progress.go), sees how the processes end that train (trainers.go), and inspects them
// when they hang (inspect.go).
//
// A Watcher is a hook of the agent. It only reports; the controllers decide whether a job is ended.
package watch
