package notation

// WarningPrefix begins Muster's own notifications in a job's output. The others are printed as errors, as in Slurm.
const WarningPrefix = "muster: warning: "
