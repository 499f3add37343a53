// Package admission keeps a controller's CPU free for lease renewals. Go has no priorities: a renewal waits behind every runnable
// goroutine. A Control therefore measures that wait, and while it is too long it lowers the rates at which other work is admitted.
// Renewals, and calls between controllers, never pass through it.
//
// Invariants:
//   - Without overload nothing waits or is refused.
//   - Each class has its own rate and a floor, so none is starved, neither by renewals nor by another class.
//   - Work that would wait for longer than its caller is refused before it has cost anything.
package admission
