// Package prepare turns the order for a step into the plan for its supervisor. It fetches the script, the environment and the images,
// binds the tasks, and plans their cgroups and their MPI services.
//
// The agent adds what changes while the step waits, its time limit and its fencing deadline, and launches the supervisor. Nothing here
// executes a task.
package prepare
