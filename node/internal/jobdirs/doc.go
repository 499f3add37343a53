// Package jobdirs checks the directories that a job uses: before an attempt, before each step, and after a failure, which an outage or
// a lack of space may explain. Package storage does the probing; this one knows which directories an order needs.
//
// Only a job that has failed for lack of space waits for it. Any other starts on full storage, because it may only read there, or be
// meant to free space.
package jobdirs
