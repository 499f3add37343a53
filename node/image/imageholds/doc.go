// Package imageholds remembers which unfinished jobs have used which images on this node, so that the cache keeps those images.
//
// A hold outlasts the job's attempt and the agent's process: a requeued job may come back days later, when the registry no longer has
// its image. It ends only when a controller says that the job has ended.
package imageholds
