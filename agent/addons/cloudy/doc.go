// Package cloudy connects relevo with Cloudy, the distribution for Guifi.net's micro-clouds.
// Cloudy exchanges services in two ways, and both work here:
//
//   - In a Serf ring each node puts the list of its services into its tag `services`, as base64
//     of bzip2 of JSON. [Bridge] makes this host a member of that ring, separate from our own
//     encrypted pool. [Encode] and [Decode] write and read the tag.
//   - Cloudy's web page and other programs call the script /usr/sbin/avahi-ps. [Standin]
//     replaces it with the same commands.
//
// Services are values of type [Entry]. [Bridge.Publish] takes those that the community may see,
// and [Bridge.Entries] returns those of the others. The stand-in saves services in a [Store]
// and reads them from a [Lister]. The package opens the port of the ring, reads Cloudy's
// configuration files, and writes only the service files of avahi-ps.
//
// Anybody in the community network can enter the ring, so everything that comes from it is
// limited and cleaned. Cloudy's own programs are easily broken: a single space in a tag cuts
// the list on every node. docs/cloudy.md has the details and their sources.
package cloudy
