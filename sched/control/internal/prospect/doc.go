// Package prospect asks the planner whether a job could start if no other job had nodes. The answers warn people beforehand: an
// operator whose change strands a running job, an owner who is about to restart one, and a user whose new job waits for maintenance.
//
// A job that only has to wait for other jobs' nodes gets no warning. Unlike package fit, which asks whether a job can ever run, this
// package takes the cluster as it is now: with its drained nodes, its reservations and the present use of its limits.
//
// The package proposes nothing, and works on followers too.
package prospect
