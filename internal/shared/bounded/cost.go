package bounded

import (
	"encoding/json"
	"reflect"
	"sync"
	"unicode/utf8"
)

const (
	// levels is the number of nesting levels that have their own prices. The last one also stands for all deeper levels.
	levels = 12
	// growth is the memory of a slice or map as a multiple of its entries. While it grows, the old and the new copy exist.
	growth = 3
	// A map has a header of mapHeader bytes, and room for mapSlots entries from the start, including the allocator's rounding.
	mapHeader = 64
	mapSlots  = 10
	// boxed covers the smallest allocations of a value, such as a short string and its header in an interface.
	boxed = 48
	// frame is the stack that the decoder needs for one level of nesting.
	frame = 1024
	// unknownValue is the price of each value if the type is not known.
	unknownValue = 512
)

// prices has the most bytes that a part of a text takes at one nesting level.
type prices struct {
	object  int64 // an object without its members
	member  int64 // a member of an object
	element int64 // an element of an array
}

type priceList [levels]prices

// priceLists caches the *priceList of each reflect.Type.
var priceLists sync.Map

// Cost estimates, from above, the bytes that are in use while data is decoded into the value that into points to. The text need not
// be valid. If into is nil, the estimate is for maps, interfaces and small structs.
//
// A method UnmarshalJSON is assumed to need no more than decoding into an interface. One that does must call Unmarshal itself.
func Cost(data []byte, into any) int64 {
	list := pricesOf(reflect.TypeOf(into))
	cost := 2 * int64(len(data)) // a string with escapes is copied twice
	if !utf8.Valid(data) {
		cost *= 4 // an invalid byte becomes three, in a growing buffer
	}
	var isArray [levels]bool
	depth, deepest := 0, 0
	for at := 0; at < len(data); at++ {
		inner, outer := min(depth, levels-1), min(max(depth-1, 0), levels-1)
		switch data[at] {
		case '"':
			at = endOfString(data, at)
		case '{':
			cost += list[inner].object
			isArray[inner] = false
			depth++
		case '[':
			cost += list[inner].element
			isArray[inner] = true
			depth++
		case '}', ']':
			depth = max(depth-1, 0)
		case ':':
			cost += list[outer].member
		case ',':
			if isArray[outer] || outer == levels-1 {
				cost += list[outer].element
			}
		}
		deepest = max(deepest, depth)
	}
	return cost + int64(deepest)*frame
}

// LongestString returns the bytes between the quotes of the longest string or key in data. The text need not be valid.
func LongestString(data []byte) (length int) {
	for at := 0; at < len(data); at++ {
		if data[at] == '"' {
			end := min(endOfString(data, at), len(data))
			length = max(length, end-at-1)
			at = end
		}
	}
	return length
}

// endOfString returns the offset of the quote that ends the string at start, or an offset beyond the text.
func endOfString(data []byte, start int) int {
	at := start + 1
	for ; at < len(data) && data[at] != '"'; at++ {
		if data[at] == '\\' {
			at++
		}
	}
	return at
}

func pricesOf(t reflect.Type) *priceList {
	if known, ok := priceLists.Load(t); ok {
		return known.(*priceList)
	}
	w := typeWalk{list: new(priceList), seen: map[typeAtLevel]bool{}}
	if t != nil {
		w.add(t, 0)
	} else {
		for level := range w.list {
			w.list[level] = prices{unknownValue, unknownValue, unknownValue}
		}
	}
	priceLists.Store(t, w.list)
	return w.list
}

// A typeWalk finds the most expensive type at each nesting level. That avoids matching keys with fields as the decoder does.
type typeWalk struct {
	list *priceList
	seen map[typeAtLevel]bool
}

type typeAtLevel struct {
	reflect.Type
	level int
}

// add raises the prices for a value of the type t at a nesting level.
func (w typeWalk) add(t reflect.Type, level int) {
	level = min(level, levels-1)
	if w.seen[typeAtLevel{t, level}] {
		return
	}
	w.seen[typeAtLevel{t, level}] = true
	if t.Kind() == reflect.Interface || reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		w.add(reflect.TypeFor[map[string]any](), level)
		w.add(reflect.TypeFor[[]any](), level)
	}
	p := &w.list[level]
	switch t.Kind() {
	case reflect.Pointer:
		w.add(t.Elem(), level)
	case reflect.Slice, reflect.Array:
		p.element = max(p.element, growth*int64(t.Elem().Size())+indirect(t.Elem()))
		w.add(t.Elem(), level+1)
	case reflect.Map:
		entry := int64(t.Key().Size() + t.Elem().Size())
		p.object = max(p.object, mapHeader+mapSlots*entry)
		p.member = max(p.member, growth*entry+indirect(t.Elem()))
		w.add(t.Elem(), level+1)
	case reflect.Struct:
		for field := range t.Fields() {
			p.member = max(p.member, indirect(field.Type))
			if field.Anonymous {
				w.add(field.Type, level)
			}
			if field.IsExported() || field.Anonymous {
				w.add(field.Type, level+1)
			}
		}
	}
}

// indirect returns the bytes that a value of a type takes outside its container, even if the text has a value of another type.
func indirect(t reflect.Type) int64 {
	if t.Kind() == reflect.Pointer {
		return int64(t.Elem().Size())*9/8 + indirect(t.Elem()) // the allocator rounds up by an eighth
	}
	return boxed
}
