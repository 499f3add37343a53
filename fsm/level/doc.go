// Package level defines the feature levels: which level each change of behaviour begins at (features.go), and which level each
// operation, field and enum value of a command needs (level.go). ladder.go finds the level of a command.
//
// Invariants: levels only rise, and a released level never changes. Every operation of logv1.Command has a row, and so has every
// field and enum value added since level 1, unless it can only appear inside one that has. testdata/released.txt freezes the
// released levels. A changed outcome of an old operation is a new level: Apply then compares the state's level with a constant
// of this package.
//
// fsm and the replica (to fill Command.level) call it. It never looks at the state.
//
// It is not meant for other programs.
package level
