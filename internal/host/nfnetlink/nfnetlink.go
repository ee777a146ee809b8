// Package nfnetlink queries nftables over netlink, which is much cheaper than running nft.
package nfnetlink

import (
	"encoding/binary"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Query sends an nftables request for an address family, and returns the replies.
func Query(message, flags int, family uint8, attributes ...*nl.RtAttr) ([][]byte, error) {
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|message, flags)
	request.AddData(&nl.Nfgenmsg{NfgenFamily: family})
	for _, attribute := range attributes {
		request.AddData(attribute)
	}
	return request.Execute(unix.NETLINK_NETFILTER, 0)
}

// Attribute returns the value of an attribute of a message; nil if it is missing.
func Attribute(message []byte, kind uint16) []byte {
	attributes, _ := nl.ParseRouteAttr(message[min(nl.SizeofNfgenmsg, len(message)):])
	for _, a := range attributes {
		if a.Attr.Type == kind {
			return a.Value
		}
	}
	return nil
}

// Text is Attribute for a string.
func Text(message []byte, kind uint16) string {
	return unix.ByteSliceToString(Attribute(message, kind))
}

// Generation returns a number that the kernel increments with each change of the nftables ruleset; 0 if unknown.
func Generation() uint32 {
	replies, err := Query(unix.NFT_MSG_GETGEN, 0, unix.NFPROTO_UNSPEC)
	if err != nil || len(replies) != 1 {
		return 0
	}
	if id := Attribute(replies[0], unix.NFTA_GEN_ID); len(id) == 4 {
		return binary.BigEndian.Uint32(id)
	}
	return 0
}
