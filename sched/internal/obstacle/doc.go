// Package obstacle has the facts behind a pending reason, so that no reader has to take them from its message. The planner
// records them, and sched/control stores them with the reason.
package obstacle

// Obstacle is an advance reservation or a quota that keeps a job from starting. The zero value is neither.
type Obstacle struct {
	// IsReservation is set if an advance reservation closes nodes to the job.
	IsReservation bool
	// Quota is the name of the quota, and Measure the index of the exceeded field of sched.Use.
	Quota   string
	Measure int
	// IsPerJob is set if the job alone exceeds the quota's limit for one job.
	IsPerJob bool
}
