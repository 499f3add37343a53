// Package curve keeps the progress samples of a job within a fixed size, however long it runs and however often it restarts.
//
// Samples are merged, never dropped: the one that stays takes over the other's range of losses. So the job's highest and
// lowest loss, and the highest of each interval, survive. Package fsm calls it from level.LossRanges on. It decides nothing
// about a job.
package curve
