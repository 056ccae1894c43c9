//! FT.PROFILE. After the command has run, each shard runs the query again to collect plan statistics.

use crate::shard_request::{KeyScope, PreparedQuery, ShardRequest, ShardScope};
use crate::{Result, SearchService};
use os::clock;
use protocol::{ArgVec, ReplyWriter, RespVersion};
use search::{AggregationPlan, Args, IndexDefinition, SearchRequest};
use std::time::Duration;
use store::IndexerLockMode;

/// A profiling request to a shard. Its arguments are the RESP version, then the name and arguments of the request to
/// profile.
pub struct ProfileRequest {
    request: SearchRequest,
    resp: RespVersion,
    parsing: Duration,
}

fn write_time(name: &str, time: Duration, reply: &mut ReplyWriter<'_>) {
    reply.simple(name);
    reply.double_text((time.as_micros() as f64 / 1e3).to_string().as_bytes());
}

impl ShardRequest for ProfileRequest {
    const NAME: &str = "PROFILE";
    /// The shard's RESP-encoded entry in the reply's `Shards` array.
    type Part = Vec<u8>;

    fn parse(
        definition: &IndexDefinition,
        args: Args<'_>,
    ) -> std::result::Result<ProfileRequest, search::Error> {
        let [resp, name, args @ ..] = args else { return Err(search::Error::MissingArgument("PROFILE")) };
        let resp = if resp == b"3" { RespVersion::V3 } else { RespVersion::V2 };
        let start = clock::monotonic();
        let request = if *name == AggregationPlan::NAME.as_bytes() {
            AggregationPlan::parse(definition, args)?.request().clone()
        } else {
            SearchRequest::parse(definition, args)?
        };
        Ok(ProfileRequest { request, resp, parsing: clock::monotonic() - start })
    }

    fn answer(
        searches: &SearchService,
        query: &PreparedQuery<Self>,
        scope: Option<&KeyScope<'_>>,
        access: IndexerLockMode,
    ) -> Result<Vec<u8>> {
        let ProfileRequest { ref request, resp, parsing } = query.request;
        let mut steps = Vec::new();
        let mut times = Vec::new();
        let mut out = Vec::new();
        let matches = searches.read_index(query, scope, access, |index, is_visible, is_timed_out| {
            let start = clock::monotonic();
            let end_phase = &mut || times.push(clock::monotonic() - start);
            index.profile(
                request,
                is_visible,
                is_timed_out,
                end_phase,
                &mut ReplyWriter::new(&mut steps, resp),
            )
        })?;
        let reply = &mut ReplyWriter::new(&mut out, resp);
        reply.map(6);
        write_time("Total profile time", parsing + times[1], reply);
        write_time("Parsing time", parsing, reply);
        write_time("Pipeline creation time", times[0], reply);
        ["Warning", "None", "Iterators profile"].into_iter().for_each(|word| reply.simple(word));
        reply.raw(&steps);
        reply.simple("Result processors profile");
        reply.array(1);
        reply.map(3);
        reply.simple("Type");
        reply.simple("Index");
        write_time("Time", times[1] - times[0], reply);
        reply.simple("Counter");
        reply.integer(matches as i64);
        Ok(out)
    }

    fn encode(&self, part: &Vec<u8>) -> Vec<u8> {
        part.clone()
    }

    fn decode(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        Some(bytes.to_vec())
    }
}

impl SearchService {
    /// Appends the FT.PROFILE reply to `out`. `command` runs the profiled command and appends its reply. `questions`
    /// holds the arguments of each `Q` request that the command sends to the shards.
    pub fn profile<Q: ShardRequest>(
        &self,
        query: &PreparedQuery<impl Sized>,
        questions: &[ArgVec],
        place: ShardScope,
        (out, resp): (&mut Vec<u8>, RespVersion),
        command: impl FnOnce(&mut Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        let start = clock::monotonic();
        out.extend(if resp == RespVersion::V3 { "%2\r\n+Results\r\n" } else { "*2\r\n" }.bytes());
        command(out)?;
        let time = clock::monotonic() - start;
        let version = resp.number().to_string();
        let mut shards = Vec::new();
        for args in questions {
            let args = [version.as_bytes(), Q::NAME.as_bytes()].into_iter().chain(args.as_argv().iter());
            shards.extend(self.ask(&query.other::<ProfileRequest>(args.collect())?, place)?);
        }
        let reply = &mut ReplyWriter::new(out, resp);
        if resp == RespVersion::V3 {
            reply.simple("Profile");
        }
        reply.map(2);
        reply.simple("Shards");
        reply.array(shards.len());
        shards.iter().for_each(|shard| reply.raw(shard));
        reply.simple("Coordinator");
        reply.map(1);
        write_time("Total Coordinator time", time, reply);
        Ok(())
    }
}
