/*
 * ordered_map.h: an ordered map in memory that the caller supplies, such as shared memory.
 *
 * A treap whose priorities are hashes of the nodes' numbers. Nodes do not move, and are first touched when they are
 * first used. The caller locks the map. Nothing here waits.
 */
#ifndef QUEEN_CORE_ORDERED_MAP_H
#define QUEEN_CORE_ORDERED_MAP_H

#include <cstdint>

#include "core/assertion.h"

namespace queen::core
{

template <typename Key, typename Value>
class OrderedMap
{
  public:
	struct Node
	{
		Key key;
		std::uint32_t child[2]; /* numbers from 1; 0: none */
		Value value;
	};

	void
	init(Node *memory, std::uint32_t count) noexcept
	{
		*this = {};
		nodes = memory;
		capacity = count;
	}

	/* The caller has moved the nodes to a larger array. */
	void
	grow(Node *memory, std::uint32_t count) noexcept
	{
		QUEEN_ASSERT(count >= capacity);
		nodes = memory;
		capacity = count;
	}

	/* Maps that share one array start with a count of 0, and get and return its nodes one by one. */
	void
	add_spare(std::uint32_t number) noexcept
	{
		at(number).child[0] = first_free;
		first_free = number;
		capacity++;
	}

	std::uint32_t
	remove_spare() noexcept
	{
		const std::uint32_t number = first_free;

		QUEEN_ASSERT(number != 0);
		first_free = at(number).child[0];
		capacity--;
		return number;
	}

	std::uint32_t
	size() const noexcept
	{
		return used;
	}

	std::uint32_t
	room() const noexcept
	{
		return capacity - used;
	}

	/* The first node whose key is not less than this one, or null. */
	Node *
	from(const Key &key) const noexcept
	{
		Node *found = nullptr;

		for (std::uint32_t number = root; number != 0;)
		{
			const bool less = at(number).key < key;

			if (!less)
				found = &at(number);
			number = at(number).child[less];
		}
		return found;
	}

	Node *
	find(const Key &key) const noexcept
	{
		Node *node = from(key);

		return node != nullptr && node->key == key ? node : nullptr;
	}

	/* The key must be absent, and there must be room. */
	Node *
	insert(const Key &key, const Value &value) noexcept
	{
		const std::uint32_t number = first_free != 0 ? first_free : ++touched;
		Node &node = at(number);
		std::uint32_t *link = &root;
		std::uint32_t *side[2] = {&node.child[0], &node.child[1]};

		QUEEN_ASSERT(room() > 0);
		QUEEN_ASSERT(find(key) == nullptr);
		if (first_free != 0)
			first_free = node.child[0];
		node = {key, {}, value};
		while (*link != 0 && priority(*link) > priority(number))
			link = &at(*link).child[at(*link).key < key];
		/* split the subtree that the node displaces */
		for (std::uint32_t rest = *link; rest != 0;)
		{
			const bool greater = key < at(rest).key;

			*side[greater] = rest;
			side[greater] = &at(rest).child[!greater];
			rest = *side[greater];
		}
		*side[0] = *side[1] = 0;
		*link = number;
		used++;
		return &node;
	}

	void
	erase(Node *node) noexcept
	{
		const auto number = static_cast<std::uint32_t>(node - nodes + 1);
		std::uint32_t rest[2] = {node->child[0], node->child[1]};
		std::uint32_t *link = &root;

		QUEEN_ASSERT(find(node->key) == node);
		while (*link != number)
			link = &at(*link).child[at(*link).key < node->key];
		/* merge its subtrees */
		while (rest[0] != 0 && rest[1] != 0)
		{
			const bool upper = priority(rest[1]) > priority(rest[0]);

			*link = rest[upper];
			link = &at(rest[upper]).child[!upper];
			rest[upper] = *link;
		}
		*link = rest[0] | rest[1];
		node->child[0] = first_free;
		first_free = number;
		used--;
	}

  private:
	Node *nodes;
	std::uint32_t capacity;
	std::uint32_t used;
	std::uint32_t touched;
	std::uint32_t first_free;
	std::uint32_t root;

	Node &
	at(std::uint32_t number) const noexcept
	{
		return nodes[number - 1];
	}

	static std::uint32_t
	priority(std::uint32_t number) noexcept
	{
		number *= 0x9e3779b1;
		return (number ^ number >> 15) * 0x85ebca6b;
	}
};

} // namespace queen::core

#endif
