// Package integration tests clusters of whole agents without add-ons, in simulated time. Package testcluster runs them.
package integration
