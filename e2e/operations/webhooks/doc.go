// Package webhooks tests the delivery of events from real controllers to a receiver on the loopback interface. It has no code
// outside its tests.
package webhooks
