// Package agentdir keeps the agent's directory: its lock, the agent's instance, and the files of attempts and steps. node/README.md
// lists all files.
//
// The records need not survive a crash of the machine, which ends everything that they describe. An agent of any later release must
// read them, because steps outlive an upgrade.
package agentdir
