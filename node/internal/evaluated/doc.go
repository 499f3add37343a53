// Package evaluated is the agent's hook for evaluation jobs. When the script of one has succeeded, it looks whether another save has
// taken the path of the checkpoint that the job was told to read, and reports that ahead of the script's end.
//
// A checkpoint that is gone, has gained files or cannot be read is not reported. The package changes no file.
package evaluated
