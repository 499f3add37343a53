// Package clustertime tells the cluster's time on a host whose wall clock may be wrong.
//
// Other hosts confirm the time through Observe, and the boot-time clock, which cannot be set, carries it forward. Now returns the wall
// clock while that agrees, and in a process without a recent confirmation. Like the wall clock, the time belongs to the whole process.
//
// Use Now for times that other hosts read or have written. Measure leases and other intervals with time.Now, whose monotonic reading
// never jumps, and convert with ToLocal and FromLocal where the two meet.
//
// It is not meant for other programs.
package clustertime
