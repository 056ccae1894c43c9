//! Searches for members in a circle, a rectangle or a polygon: GEOSEARCH, GEORADIUS and similar commands.

use super::partial_sort::sort_front;
use super::{point, reply_distance, reply_point, unit_meters};
use crate::common::portable::{is_unusual_number, log_contents};
use crate::common::prelude::*;
use crate::common::{element, store_result};
use command_table::KeyFlags;
use keyspace::listpack::Element;
use keyspace::types::geo::{Point, Polygon, SearchArea, SearchShape};
use keyspace::types::number::parse_double;
use keyspace::types::zset::ZSetValue;
use protocol::{Argv, ReplyWriter};

/// The argument syntax of a search command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommandSyntax {
    /// GEORADIUS and its variants: the center and radius are positional. STORE is accepted unless `read_only` is set.
    Radius { by_member: bool, read_only: bool },
    /// GEOSEARCH: the center and the shape are options. GEOSEARCHSTORE begins with the destination key.
    Search { stores: bool },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DistanceOrder {
    Nearest,
    Farthest,
}

/// The arguments of a search.
#[derive(Default)]
struct GeoSearchArgs {
    /// The center of the search area. `None` if the center is given as a member and the key does not exist.
    center: Option<Point>,
    from_member: bool,
    from_location: bool,
    shape: Option<SearchShape>,
    with_coord: bool,
    with_dist: bool,
    with_hash: bool,
    order: Option<DistanceOrder>,
    count: Option<usize>,
    any: bool,
    /// The position of the destination key among the arguments.
    store: Option<usize>,
    store_dist: bool,
}

/// Reads a radius, width or height. `name` identifies it in the error message.
fn length(args: &mut Args<'_>, name: &str) -> Result<f64, ReplyError> {
    let length = parse_double(args.bytes()?);
    length.ok_or_else(|| ReplyError::new(format!("ERR need numeric {name}")))
}

fn circle(args: &mut Args<'_>) -> Result<SearchShape, ReplyError> {
    let radius = length(args, "radius")?;
    if radius < 0.0 {
        return Err(ReplyError::fixed("ERR radius cannot be negative"));
    }
    Ok(SearchShape::Circle { radius, unit_meters: unit_meters(args)? })
}

fn rectangle(args: &mut Args<'_>) -> Result<SearchShape, ReplyError> {
    let (width, height) = (length(args, "width")?, length(args, "height")?);
    if width < 0.0 || height < 0.0 {
        return Err(ReplyError::fixed("ERR height or width cannot be negative"));
    }
    Ok(SearchShape::Rectangle { width, height, unit_meters: unit_meters(args)? })
}

fn polygon(args: &mut Args<'_>) -> Result<Polygon, ReplyError> {
    let range = i32::MIN.into()..=i32::MAX.into();
    let count = args.i64_in(range, ReplyError::fixed("ERR invalid number of vertices"))?;
    if count < 3 || count > args.left() as i64 / 2 {
        return Err(ReplyError::fixed("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"));
    }
    (0..count).map(|_| point(args)).collect::<Result<_, _>>().map(Polygon::new)
}

/// The context that the parser needs to report the same errors as Redis or Valkey, in the same order.
#[derive(Clone, Copy)]
struct ParseContext<'z> {
    /// The sorted set to search, or `None` if the key does not exist.
    zset: Option<&'z ZSetValue>,
    identity: Identity,
}

impl ParseContext<'_> {
    /// Returns the location of a member; `None` if the key does not exist.
    fn location_of(self, member: &[u8]) -> Result<Option<Point>, ReplyError> {
        let Some(zset) = self.zset else { return Ok(None) };
        let score = zset.score(member).ok_or_else(|| match self.identity {
            Identity::Redis => ReplyError::of_state("ERR could not decode requested zset member"),
            Identity::Valkey => ReplyError::new([b"ERR member ", member, b" does not exist"].concat())
                .with_kind(ErrorKind::State),
        })?;
        Ok(Some(Point::from_score(score)))
    }
}

impl GeoSearchArgs {
    /// Parses the arguments after the keys.
    fn parse(
        args: &mut Args<'_>,
        form: CommandSyntax,
        context: ParseContext<'_>,
    ) -> Result<GeoSearchArgs, ReplyError> {
        let mut query = GeoSearchArgs::default();
        if let CommandSyntax::Radius { by_member, .. } = form {
            query.parse_circle(args, by_member, context)?;
        }
        while !args.is_empty() {
            query.parse_option(args, form, context)?;
        }
        query.check(form, args.argv().name(), context.identity)?;
        Ok(query)
    }

    /// Parses the fixed arguments of GEORADIUS and GEORADIUSBYMEMBER.
    fn parse_circle(
        &mut self,
        args: &mut Args<'_>,
        by_member: bool,
        context: ParseContext<'_>,
    ) -> HandlerResult {
        self.center = if by_member { context.location_of(args.bytes()?)? } else { Some(point(args)?) };
        // Skip the radius and unit: GEORADIUSBYMEMBER in Redis does not validate them if the key does not exist.
        if by_member && context.zset.is_none() {
            args.bytes()?;
            args.bytes()?;
            return Ok(());
        }
        self.shape = Some(circle(args)?);
        Ok(())
    }

    fn parse_option(
        &mut self,
        args: &mut Args<'_>,
        form: CommandSyntax,
        context: ParseContext<'_>,
    ) -> HandlerResult {
        let may_store = matches!(form, CommandSyntax::Radius { read_only: false, .. });
        // An option without all its arguments is a syntax error.
        let left = args.left();
        if args.flag("WITHDIST") {
            self.with_dist = true;
        } else if args.flag("WITHHASH") {
            self.with_hash = true;
        } else if args.flag("WITHCOORD") {
            self.with_coord = true;
        } else if args.flag("ANY") {
            self.any = true;
        } else if args.flag("ASC") {
            self.order = Some(DistanceOrder::Nearest);
        } else if args.flag("DESC") {
            self.order = Some(DistanceOrder::Farthest);
        } else if left > 1 && args.flag("COUNT") {
            let count = args.i64()?;
            if count <= 0 {
                return Err(ReplyError::fixed("ERR COUNT must be > 0"));
            }
            self.count = Some(count as usize);
        } else if left > 1 && may_store && args.flag("STORE") {
            self.store = Some(args.position());
            self.store_dist = false;
            args.key()?;
        } else if left > 1 && may_store && args.flag("STOREDIST") {
            self.store = Some(args.position());
            self.store_dist = true;
            args.key()?;
        } else if form == (CommandSyntax::Search { stores: true }) && args.flag("STOREDIST") {
            self.store_dist = true;
        } else if let CommandSyntax::Search { .. } = form {
            self.parse_area(args, context)?;
        } else {
            return Err(ReplyError::SYNTAX);
        }
        Ok(())
    }

    /// Parses a GEOSEARCH option that sets the center or the shape. BYPOLYGON sets both.
    fn parse_area(&mut self, args: &mut Args<'_>, context: ParseContext<'_>) -> HandlerResult {
        let is_circle = matches!(self.shape, Some(SearchShape::Circle { .. }));
        let is_rectangle = matches!(self.shape, Some(SearchShape::Rectangle { .. }));
        let left = args.left();
        let is_polygon = self.is_polygon();
        let may_be_polygon = !(is_circle || is_rectangle || self.from_member || self.from_location);
        if left > 2 && may_be_polygon && args.flag("BYPOLYGON") {
            let polygon = polygon(args)?;
            (self.center, self.shape) = (Some(polygon.center()), Some(SearchShape::Polygon(polygon)));
        } else if is_polygon {
            return Err(ReplyError::SYNTAX);
        } else if left > 1 && !self.from_location && args.flag("FROMMEMBER") {
            self.center = context.location_of(args.bytes()?)?;
            self.from_member = true;
        } else if left > 2 && !self.from_member && args.flag("FROMLONLAT") {
            self.center = Some(point(args)?);
            self.from_location = true;
        } else if left > 2 && !is_rectangle && args.flag("BYRADIUS") {
            self.shape = Some(circle(args)?);
        } else if left > 3 && !is_circle && args.flag("BYBOX") {
            self.shape = Some(rectangle(args)?);
        } else {
            return Err(ReplyError::SYNTAX);
        }
        Ok(())
    }

    fn is_polygon(&self) -> bool {
        matches!(self.shape, Some(SearchShape::Polygon(_)))
    }

    fn check(&self, form: CommandSyntax, name: &[u8], identity: Identity) -> HandlerResult {
        let name = String::from_utf8_lossy(name);
        let is_search = matches!(form, CommandSyntax::Search { .. });
        let stores = self.store.is_some() || form == CommandSyntax::Search { stores: true };
        let text = if stores && (self.with_dist || self.with_hash || self.with_coord) {
            let what = if is_search { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            format!("ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if is_search && !self.from_member && !self.from_location && !self.is_polygon() {
            format!("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}")
        } else if is_search && self.shape.is_none() {
            let shapes = match identity {
                Identity::Redis => "BYRADIUS and BYBOX",
                Identity::Valkey => "BYRADIUS, BYBOX and BYPOLYGON",
            };
            format!("ERR exactly one of {shapes} can be specified for {name}")
        } else if self.any && self.count.is_none() {
            "ERR the ANY argument requires COUNT argument".into()
        } else {
            return Ok(());
        };
        Err(ReplyError::new(text))
    }
}

/// A member in the area.
struct GeoMatch<'z> {
    /// The distance from the center in the query's unit, or 0 if the query does not need distances.
    distance: f64,
    score: f64,
    member: Element<'z>,
}

impl GeoSearchArgs {
    fn wants_distances(&self) -> bool {
        self.with_dist || self.store_dist || self.order().is_some()
    }

    fn order(&self) -> Option<DistanceOrder> {
        // COUNT selects the nearest members, unless ANY is given.
        self.order.or_else(|| (self.count.is_some() && !self.any).then_some(DistanceOrder::Nearest))
    }

    fn run<'z>(&self, zset: &'z ZSetValue) -> Vec<GeoMatch<'z>> {
        let (Some(center), Some(shape)) = (self.center, &self.shape) else { return Vec::new() };
        let mut found = self.members_in(zset, &SearchArea::new(center, shape));
        let count = self.count.unwrap_or(usize::MAX).min(found.len());
        if let Some(order) = self.order() {
            sort(&mut found, order, count);
        }
        found.truncate(count);
        found
    }

    /// Returns the members in the area. Scans the geohash cells that cover the area one by one, so the result is
    /// ordered by geohash only within each cell.
    fn members_in<'z>(&self, zset: &'z ZSetValue, area: &SearchArea<'_>) -> Vec<GeoMatch<'z>> {
        let enough = if self.any { self.count.unwrap_or(usize::MAX) } else { usize::MAX };
        let wanted = self.wants_distances();
        let mut found = Vec::new();
        for range in area.ranges() {
            for (member, score) in zset.range(zset.ranks_by_score(&range)) {
                if let Some(distance) = area.distance(score, wanted) {
                    found.push(GeoMatch { distance, score, member });
                    if found.len() >= enough {
                        return found;
                    }
                }
            }
        }
        found
    }

    fn reply(&self, reply: &mut ReplyWriter<'_>, found: &[GeoMatch<'_>]) {
        let details = [self.with_dist, self.with_hash, self.with_coord];
        let details = details.into_iter().filter(|with| *with).count();
        reply.array(found.len());
        for one in found {
            if details > 0 {
                reply.array(details + 1);
            }
            element(reply, one.member);
            if self.with_dist {
                reply_distance(reply, one.distance);
            }
            if self.with_hash {
                reply.integer(one.score as i64);
            }
            if self.with_coord {
                reply_point(reply, Point::from_score(one.score));
            }
        }
    }
}

/// Partially sorts `found` by distance, so that it starts with the `count` nearest or farthest members in order. The
/// sort is stable if `count` covers the whole slice.
fn sort(found: &mut [GeoMatch<'_>], order: DistanceOrder, count: usize) {
    let compare = |a: &GeoMatch<'_>, b: &GeoMatch<'_>| {
        let (low, high) = if order == DistanceOrder::Nearest { (a, b) } else { (b, a) };
        low.distance.total_cmp(&high.distance)
    };
    if count < found.len() {
        sort_front(found, count, compare);
    } else {
        found.sort_by(compare);
    }
}

fn search(cx: &mut Cx<'_>, args: &mut Args<'_>, form: CommandSyntax) -> HandlerResult {
    let target = if form == (CommandSyntax::Search { stores: true }) { Some(args.key()?) } else { None };
    let key = args.key()?;
    let identity = cx.settings.identity;
    let limits = &cx.settings.limits;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let zset = keys.typed::<ZSetValue>(key)?;
    let query = GeoSearchArgs::parse(args, form, ParseContext { zset: zset.as_deref(), identity })?;
    let found = zset.as_ref().map_or(Vec::new(), |zset| query.run(zset));
    let Some(target) = target.or(query.store.map(|at| args.argv().get(at))) else {
        query.reply(reply, &found);
        return Ok(());
    };
    let score_of = |one: &GeoMatch<'_>| if query.store_dist { one.distance } else { one.score };
    let mut elements: Vec<_> = found.iter().map(|one| (one.member.to_text(), score_of(one))).collect();
    elements.retain(|(_, score)| !score.is_nan());
    ZSetValue::sort(&mut elements);
    // The cells of a very large area can overlap.
    elements.dedup();
    let result = ZSetValue::from_sorted(&elements, limits);
    let event =
        if matches!(form, CommandSyntax::Search { .. }) { "geosearchstore" } else { "georadiusstore" };
    store_result(cx, target, result, event);
    if query.is_polygon() || args.argv().tail(2).iter().any(is_unusual_number) {
        log_contents(cx, target);
    }
    Ok(())
}

/// Finds the destination key of GEORADIUS or GEORADIUSBYMEMBER when STORE or STOREDIST is repeated. The command uses
/// the last occurrence, but the key specs find only the first. `FIRST` is the argument index at which the options
/// begin.
fn repeated_destination<const FIRST: usize>(argv: Argv<'_>, f: &mut dyn FnMut(usize, KeyFlags)) {
    let is = |at: usize, word: &[u8]| argv.get(at).eq_ignore_ascii_case(word);
    let mut at = FIRST;
    let mut last = None;
    while at + 1 < argv.len() {
        if is(at, b"STORE") || is(at, b"STOREDIST") {
            last = Some(at);
            at += 1;
        }
        at += 1;
    }
    if let Some(last) = last.filter(|&last| (FIRST..last).any(|at| is(at, argv.get(last)))) {
        f(last + 1, KeyFlags::OW | KeyFlags::UPDATE);
    }
}

fn georadius(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    search(cx, args, CommandSyntax::Radius { by_member: false, read_only: false })
}

fn georadius_ro(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    search(cx, args, CommandSyntax::Radius { by_member: false, read_only: true })
}

fn georadiusbymember(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    search(cx, args, CommandSyntax::Radius { by_member: true, read_only: false })
}

fn georadiusbymember_ro(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    search(cx, args, CommandSyntax::Radius { by_member: true, read_only: true })
}

fn geosearch(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    search(cx, args, CommandSyntax::Search { stores: false })
}

fn geosearchstore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    search(cx, args, CommandSyntax::Search { stores: true })
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::geo("geosearch", -7, flags!(READONLY), geosearch)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Returns the members within a circle, a box or a polygon.")
        .complexity(
            "O(log N + C) if C of N members lie in the geohash cells around the area, plus sorting the \
             matches if requested.",
        )
        .syntax(
            "key:key [from(FROMMEMBER=member|FROMLONLAT=fromlonlat{longitude:double latitude:double})] \
             by(circle{BYRADIUS=radius:double unit(M|KM|FT|MI)}|\
             box{BYBOX=width:double height:double unit(M|KM|FT|MI)}|\
             polygon{BYPOLYGON=num-vertices:integer vertices{longitude:double latitude:double}...}@9.0.0) \
             [order(ASC|DESC)] \
             [count-block{COUNT=count:integer [ANY]}] [WITHCOORD] [WITHDIST] [WITHHASH]",
        ),
    row::geo("geosearchstore", -8, flags!(WRITE | DENYOOM), geosearchstore)
        .keys(&[KeySpec::index(1).flags(key!(OW | UPDATE)), KeySpec::index(2).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Stores the members within a circle, a box or a polygon.")
        .complexity(
            "O(log N + C) if C of N members lie in the geohash cells around the area, plus sorting the \
             matches if requested.",
        )
        .syntax(
            "destination:key source:key#1 [from(FROMMEMBER=member|\
             FROMLONLAT=fromlonlat{longitude:double latitude:double})] \
             by(circle{BYRADIUS=radius:double unit(M|KM|FT|MI)}|\
             box{BYBOX=width:double height:double unit(M|KM|FT|MI)}|\
             polygon{BYPOLYGON=num-vertices:integer vertices{longitude:double latitude:double}...}@9.0.0) \
             [order(ASC|DESC)] \
             [count-block{COUNT=count:integer [ANY]}] [STOREDIST]",
        ),
    row::geo("georadius", -6, flags!(WRITE | DENYOOM), georadius)
        .keys(&[
            KeySpec::index(1).flags(key!(RO | ACCESS)),
            KeySpec::keyword("STORE", 6).flags(key!(OW | UPDATE)),
            KeySpec::keyword("STOREDIST", 6).flags(key!(OW | UPDATE)),
        ])
        .finder(repeated_destination::<6>)
        .since("3.2.0")
        .deprecated("6.2.0", "`GEOSEARCH` or `GEOSEARCHSTORE` with `BYRADIUS`")
        .summary("Returns or stores the members within a radius of a position.")
        .complexity(
            "O(log N + C) if C of N members lie in the geohash cells around the area, plus sorting the \
             matches if requested.",
        )
        .syntax(
            "key:key longitude:double latitude:double radius:double unit(M|KM|FT|MI) [WITHCOORD] [WITHDIST] \
             [WITHHASH] [count-block{COUNT=count:integer [ANY@6.2.0]}] [order(ASC|DESC)] \
             [store(STORE=storekey:key/key#1|STOREDIST=storedistkey:key/key#2)]",
        ),
    row::geo("georadius_ro", -6, flags!(READONLY), georadius_ro)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("3.2.10")
        .deprecated("6.2.0", "`GEOSEARCH` with `BYRADIUS`")
        .summary("Returns the members within a radius of a position.")
        .complexity(
            "O(log N + C) if C of N members lie in the geohash cells around the area, plus sorting the \
             matches if requested.",
        )
        .syntax(
            "key:key longitude:double latitude:double radius:double unit(M|KM|FT|MI) [WITHCOORD] [WITHDIST] \
             [WITHHASH] [count-block{COUNT=count:integer [ANY@6.2.0]}] [order(ASC|DESC)]",
        ),
    row::geo("georadiusbymember", -5, flags!(WRITE | DENYOOM), georadiusbymember)
        .keys(&[
            KeySpec::index(1).flags(key!(RO | ACCESS)),
            KeySpec::keyword("STORE", 5).flags(key!(OW | UPDATE)),
            KeySpec::keyword("STOREDIST", 5).flags(key!(OW | UPDATE)),
        ])
        .finder(repeated_destination::<5>)
        .since("3.2.0")
        .deprecated("6.2.0", "`GEOSEARCH` or `GEOSEARCHSTORE` with `BYRADIUS FROMMEMBER`")
        .summary("Returns or stores the members within a radius of another member.")
        .complexity(
            "O(log N + C) if C of N members lie in the geohash cells around the area, plus sorting the \
             matches if requested.",
        )
        .syntax(
            "key:key member radius:double unit(M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] \
             [count-block{COUNT=count:integer [ANY]}] [order(ASC|DESC)] \
             [store(STORE=storekey:key/key#1|STOREDIST=storedistkey:key/key#2)]",
        ),
    row::geo("georadiusbymember_ro", -5, flags!(READONLY), georadiusbymember_ro)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("3.2.10")
        .deprecated("6.2.0", "`GEOSEARCH` with `BYRADIUS FROMMEMBER`")
        .summary("Returns the members within a radius of another member.")
        .complexity(
            "O(log N + C) if C of N members lie in the geohash cells around the area, plus sorting the \
             matches if requested.",
        )
        .syntax(
            "key:key member radius:double unit(M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] \
             [count-block{COUNT=count:integer [ANY]}] [order(ASC|DESC)]",
        ),
];
