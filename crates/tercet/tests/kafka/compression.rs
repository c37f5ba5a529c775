//! Compressed input on real processes: its size after a compaction, and padding.

use std::io::Write;

use anyhow::ensure;
use flate2::write::{GzEncoder, ZlibEncoder};
use tercet_testkit::documents;

use crate::api::compaction::compact;
use crate::api::foreign::{expect, expect_of};
use crate::faults::cleaning::restore_all;
use crate::{has, not_run, on_three};

#[test]
#[ignore = "run by cargo xtask test"]
fn similar_documents_keep_their_size_and_their_keys_in_a_pass() {
    let name = "similar_documents_keep_their_size_and_their_keys_in_a_pass";
    if !has("kcat") {
        return not_run(name, "it needs the command kcat");
    }
    on_three(name, 1, |cluster, _| {
        let brokers = cluster.enable_kafka()?.join(",");
        cluster.start_all()?;
        cluster.await_healed()?;
        expect_of(cluster, &[("tercet stream create t --compact --retention-size 4MiB", "[...]")])?;
        documents::produce((&brokers, "t"), "zstd", (400, 800))?;
        let stream = cluster.client().stream("t");
        let (before, after) = (cluster.run(stream.info())?, cluster.run(compact(&stream))?);
        ensure!(after.bytes < before.bytes * 101 / 100, "{before:?} became {after:?}");
        let read = ("tercet read --stream t | grep -c part799", "400\n");
        expect_of(cluster, &[read, ("tercet backup backup", "[...]")])?;
        // The framing has added a few bytes, so the base has a setting that this restore must drop.
        ensure!(after.bytes > before.bytes);
        restore_all(cluster, "--generation 2 --keep-trimmed", "[...]")?;
        expect_of(cluster, &[read])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_padded_body_is_refused_and_one_with_many_flushes_is_not() {
    let name = "a_padded_body_is_refused_and_one_with_many_flushes_is_not";
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    on_three(name, 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let dir = tempfile::tempdir()?;
        for (file, bytes, padding) in [("padded", 1, 200_000), ("flushed", 50_000, 0)] {
            let mut gzip = GzEncoder::new(Vec::new(), Default::default());
            let mut zlib = ZlibEncoder::new(Vec::new(), Default::default());
            for encoder in [&mut gzip as &mut dyn Write, &mut zlib] {
                (0..bytes)
                    .try_for_each(|_| encoder.write_all(b"1").and_then(|()| encoder.flush()))?;
            }
            for out in [gzip.get_mut(), zlib.get_mut()] {
                // These five bytes are four empty blocks.
                out.extend([2, 8, 0x20, 0x80, 0].repeat(padding));
            }
            std::fs::write(dir.path().join(format!("{file}.gzip")), gzip.finish()?)?;
            std::fs::write(dir.path().join(format!("{file}.deflate")), zlib.finish()?)?;
        }
        for (coding, records) in [("gzip", "1\n"), ("deflate", "2\n")] {
            let post =
                |file| format!("post text/plain -H 'content-encoding: {coding}' <{file}.{coding}");
            let cases: [(&str, &str); 3] = [
                (&post("padded"), "[...]but only 1 when it is decompressed[...]"),
                (&post("flushed"), "[...]first_seq[...]"),
                ("tercet read | grep -c 1", records),
            ];
            expect(dir.path(), &[cluster.address(1)], &cases)?;
        }
        Ok(())
    });
}
