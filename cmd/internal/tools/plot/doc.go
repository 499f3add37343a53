// Package plot draws: a curve in a terminal, of dots of Braille patterns, four rows and two columns of them in each character cell; and charts
// over time as SVG, and a page of HTML around them. It is pure: numbers in, text out. The demo and the simulator use it.
package plot
