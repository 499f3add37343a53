// Package services keeps the replicas of a job's roles: it records their steps and readiness, takes users' changes, and carries out
// the plans of package rolestate. srun creates the steps, package failures diagnoses them, and package launch gives them nodes.
package services
