/*
 * segment_threads_test.cpp: the codec keeps no state of its own.
 */
// tier: more
#include <thread>

#include <gtest/gtest.h>

#include "core/segment_format.h"
#include "support.h"

namespace queen::test
{
namespace
{

TEST(Segment, ThreadsShareNothing)
{
	std::vector<std::thread> threads;

	for (std::uint64_t seed = 0; seed < 4; seed++)
		threads.emplace_back([seed] {
			const std::vector<OwnedFrame> frames = batch(500, 300, seed);

			for (int level : {0, 1, 3})
			{
				std::vector<OwnedFrame> back;

				EXPECT_EQ(decode(encode(frames, level), back), core::Status::end);
				EXPECT_TRUE(back == frames);
			}
		});
	for (std::thread &thread : threads)
		thread.join();
}

} // namespace
} // namespace queen::test
