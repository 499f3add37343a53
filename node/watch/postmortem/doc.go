// Package postmortem examines a step that has ended: which task failed first, what it printed last, and which error in the step's logs
// explains the end. It knows where the tasks have written; package firsterror reads those files.
//
// It only reports. The controllers decide what follows.
package postmortem
