// Package procstat reads /proc/PID/stat. The agent, the supervisor and the development cluster all use this one parser.
//
// github.com/prometheus/procfs does not fit the supervisor, which starts once for each step: that library does not report
// the address of the environment (field 50), and its initialization adds 0.4 ms to every start.
//
// It is not meant for other programs.
package procstat
