//go:build !mutants

package steps

// A build with the tag mutants can switch these protections off, to show that the simulation notices.
const (
	offRecent  = false // a frequent copy goes as soon as the next is made
	offOffers  = false // a copy goes although a plan has just listed it
	offDispute = false // a copy that differs from data which nobody has written is made again
)
